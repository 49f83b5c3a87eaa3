//! The kinds of events.

use serde::{Deserialize, Serialize};

/// What an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Published,
    Delivered,
    Acked,
    Nacked,
    Dead,
    Expired,
    Dropped,
    Cancelled,
    Purged,
    QueueFull,
    Level,
    Attention,
    Audit,
}

impl Kind {
    /// All of them.
    pub const ALL: [Self; 13] = [
        Self::Published,
        Self::Delivered,
        Self::Acked,
        Self::Nacked,
        Self::Dead,
        Self::Expired,
        Self::Dropped,
        Self::Cancelled,
        Self::Purged,
        Self::QueueFull,
        Self::Level,
        Self::Attention,
        Self::Audit,
    ];

    /// The name as it goes over the wire.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Published => "published",
            Self::Delivered => "delivered",
            Self::Acked => "acked",
            Self::Nacked => "nacked",
            Self::Dead => "dead",
            Self::Expired => "expired",
            Self::Dropped => "dropped",
            Self::Cancelled => "cancelled",
            Self::Purged => "purged",
            Self::QueueFull => "queue_full",
            Self::Level => "level",
            Self::Attention => "attention",
            Self::Audit => "audit",
        }
    }

    /// The kind with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// It says how a message ended.
    pub(crate) const fn finishes(self) -> bool {
        matches!(self, Self::Acked | Self::Dead | Self::Expired | Self::Dropped | Self::Cancelled)
    }

    /// A listener gets it, or loses its connection.
    pub(super) const fn is_terminal(self) -> bool {
        self.finishes() || matches!(self, Self::Nacked | Self::Purged)
    }

    /// Its bit in a set of kinds.
    pub(crate) const fn bit(self) -> u32 {
        1 << self as u32
    }
}

//! Events of throttles, holds and cancelling, and their bytes. Snapshots hold the same as items.

use super::codec::{ids, put_ids, put_stamp, stamp};
use super::wire::{self, BadEvent, Reader, put_list};
use super::{DeliveryId, Stamp};
use crate::api::{KEY_MAX, KeyPart, Limit, Missing, QueueId, Throttle};
use serde::{Deserialize, Serialize};

/// The queue of events about buckets, which outlive their queues. No queue has this number.
pub(crate) const NO_QUEUE: QueueId = QueueId(0);

const DECLARED: u64 = 2;
const DRAWN: u64 = 3;
const OUT_OF_ORDER: u64 = 4;
const QUEUE_HELD: u64 = 5;
const BUCKET_HELD: u64 = 6;
const EXCUSED: u64 = 7;
const COUNTED: u64 = 8;
const NOT_REDRIVEN: u64 = 9;
const CANCELLING: u64 = 12;

/// Names a bucket by two hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BucketId {
    /// Of the throttle's name.
    pub throttle: u64,
    /// Of that name and the values of the key.
    pub hash: u64,
}

/// What a session has declared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThrottleSet {
    /// Empty when the session ends.
    pub throttles: Vec<Throttle>,
    /// How long it holds after the session's last request.
    pub lapse_ms: u32,
}

/// The tokens that deliveries draw from one throttle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draws {
    /// See [`BucketId`].
    pub throttle: u64,
    /// Its longest window.
    pub keep_us: u64,
    /// A bucket's hash for each token.
    pub buckets: Vec<u64>,
}

/// Nothing is delivered for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hold {
    /// Since when.
    pub at: Stamp,
    /// For how long; 0 ends a hold.
    pub for_ms: u32,
}

/// See the top of the module.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ThrottleEvent {
    /// The session with this id has another set.
    Declared(String, ThrottleSet),
    /// Deliveries that follow have drawn tokens.
    Drawn {
        /// Which clock the times are of. Each boot has its own.
        boot: u64,
        /// The time by that clock.
        at_us: u64,
        /// Deliveries of earlier events with a time before this one are not on their way any more.
        pending_since_us: u64,
        /// The tokens.
        draws: Vec<Draws>,
    },
    /// Whether a first delivery in a band of [`Turn::Arrival`](crate::api::Turn) leaves the messages in front of it alone.
    OutOfOrder(bool),
    /// The queue's hold is replaced.
    QueueHeld(Hold),
    /// A bucket's hold is replaced.
    BucketHeld(BucketId, Hold),
    /// Deliveries are given back, and cost no attempt. Unlike undone ones they keep their numbers, so their receipts stay unique.
    Excused(Vec<DeliveryId>),
    /// For snapshots: what a bucket has counted.
    Counted {
        /// The bucket.
        bucket: BucketId,
        /// See [`Draws`].
        keep_us: u64,
        /// Times, each with the deliveries that were handed over by then.
        steps: Vec<(u64, u32)>,
    },
    /// For snapshots: these messages have attempts that do not count only because they were excused.
    NotRedriven(Vec<DeliveryId>),
    /// These deliveries are the last ones of their messages. Any end but an ack is written as a withdrawal.
    Cancelling(Vec<DeliveryId>),
}

impl ThrottleEvent {
    pub(crate) const fn has_kind(kind: u64) -> bool {
        matches!(kind, DECLARED..=NOT_REDRIVEN | CANCELLING)
    }

    pub(crate) const fn kind(&self) -> u64 {
        match self {
            Self::Declared(..) => DECLARED,
            Self::Drawn { .. } => DRAWN,
            Self::OutOfOrder(_) => OUT_OF_ORDER,
            Self::QueueHeld(_) => QUEUE_HELD,
            Self::BucketHeld(..) => BUCKET_HELD,
            Self::Excused(_) => EXCUSED,
            Self::Counted { .. } => COUNTED,
            Self::NotRedriven(_) => NOT_REDRIVEN,
            Self::Cancelling(_) => CANCELLING,
        }
    }

    /// Appends what follows kind and queue.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Declared(session, set) => {
                wire::put_text(out, Some(session));
                wire::put_number(out, u64::from(set.lapse_ms));
                put_list(out, &set.throttles, put_throttle);
            }
            Self::Drawn { boot, at_us, pending_since_us, draws } => {
                wire::put_fixed(out, *boot);
                wire::put_number(out, *at_us);
                wire::put_step(out, *at_us, *pending_since_us);
                put_list(out, draws, |out, of| {
                    wire::put_fixed(out, of.throttle);
                    wire::put_number(out, of.keep_us);
                    put_list(out, &of.buckets, |out, hash| wire::put_fixed(out, *hash));
                });
            }
            Self::OutOfOrder(is) => out.push(u8::from(*is)),
            Self::QueueHeld(hold) => put_hold(out, hold),
            Self::BucketHeld(bucket, hold) => {
                put_bucket(out, *bucket);
                put_hold(out, hold);
            }
            Self::Excused(items) | Self::NotRedriven(items) | Self::Cancelling(items) => {
                put_ids(out, items);
            }
            Self::Counted { bucket, keep_us, steps } => {
                put_bucket(out, *bucket);
                wire::put_number(out, *keep_us);
                put_list(out, steps, |out, (at_us, count)| {
                    wire::put_number(out, *at_us);
                    wire::put_number(out, u64::from(*count));
                });
            }
        }
    }

    pub(crate) fn decode(kind: u64, from: &mut Reader<'_>) -> Result<Self, BadEvent> {
        Ok(match kind {
            DECLARED => {
                let (session, lapse_ms) = (text(from)?, from.small()?);
                let throttles = from.list(1, throttle)?;
                Throttle::check_all(&throttles).map_err(|_| from.bad("an invalid throttle"))?;
                Self::Declared(session, ThrottleSet { throttles, lapse_ms })
            }
            DRAWN => {
                let (boot, at_us) = (from.fixed()?, from.number()?);
                let pending_since_us = from.step(at_us)?;
                let draws = from.list(1, |from| {
                    let (throttle, keep_us) = (from.fixed()?, from.number()?);
                    Ok(Draws { throttle, keep_us, buckets: from.list(1, Reader::fixed)? })
                })?;
                Self::Drawn { boot, at_us, pending_since_us, draws }
            }
            OUT_OF_ORDER => Self::OutOfOrder(from.flag()?),
            QUEUE_HELD => Self::QueueHeld(hold(from)?),
            BUCKET_HELD => Self::BucketHeld(bucket(from)?, hold(from)?),
            EXCUSED => Self::Excused(ids(from)?),
            COUNTED => Self::Counted {
                bucket: bucket(from)?,
                keep_us: from.number()?,
                steps: from.list(1, |from| Ok((from.number()?, from.small()?)))?,
            },
            NOT_REDRIVEN => Self::NotRedriven(ids(from)?),
            CANCELLING => Self::Cancelling(ids(from)?),
            _ => return Err(from.bad("a kind that is not known")),
        })
    }
}

fn text(from: &mut Reader<'_>) -> Result<String, BadEvent> {
    from.text(KEY_MAX)?.map(String::from).ok_or_else(|| from.bad("an empty name"))
}

fn put_throttle(out: &mut Vec<u8>, throttle: &Throttle) {
    wire::put_text(out, Some(&throttle.name));
    put_list(out, &throttle.key, |out, part| match part {
        KeyPart::FairnessKey => out.push(0),
        KeyPart::Header(name) | KeyPart::Attribute(name) => {
            out.push(if matches!(part, KeyPart::Header(_)) { 1 } else { 2 });
            wire::put_text(out, Some(name));
        }
    });
    out.push(u8::from(throttle.when_key_missing == Missing::Unthrottled));
    put_list(out, &throttle.limits, |out, limit| {
        wire::put_number(out, u64::from(limit.count));
        wire::put_number(out, limit.per_ms);
    });
}

fn throttle(from: &mut Reader<'_>) -> Result<Throttle, BadEvent> {
    Ok(Throttle {
        name: text(from)?,
        key: from.list(1, |from| match from.byte()? {
            0 => Ok(KeyPart::FairnessKey),
            1 => text(from).map(KeyPart::Header),
            2 => text(from).map(KeyPart::Attribute),
            _ => Err(from.bad("an unknown part of a key")),
        })?,
        when_key_missing: if from.flag()? { Missing::Unthrottled } else { Missing::SharedBucket },
        limits: from.list(1, |from| Ok(Limit { count: from.small()?, per_ms: from.number()? }))?,
    })
}

fn put_hold(out: &mut Vec<u8>, hold: &Hold) {
    put_stamp(out, &hold.at);
    wire::put_number(out, u64::from(hold.for_ms));
}

fn hold(from: &mut Reader<'_>) -> Result<Hold, BadEvent> {
    Ok(Hold { at: stamp(from)?, for_ms: from.small()? })
}

fn put_bucket(out: &mut Vec<u8>, bucket: BucketId) {
    wire::put_fixed(out, bucket.throttle);
    wire::put_fixed(out, bucket.hash);
}

fn bucket(from: &mut Reader<'_>) -> Result<BucketId, BadEvent> {
    Ok(BucketId { throttle: from.fixed()?, hash: from.fixed()? })
}

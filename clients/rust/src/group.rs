//! Groups: a message that is delivered when others are done.

use crate::error::Error;
use crate::message::{Message, Stored};
use crate::publish::Published;
use crate::queue::Queue;
use serde::{Deserialize, Serialize};

/// What a follower says of its group. The queue needs the setting [`groups`](crate::QueueSettings::groups).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Group {
    name: String,
    size: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    parent: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    keep: bool,
}

impl Group {
    /// A group of up to 100,000 members. While its follower is unfinished, another with this name is a duplicate.
    #[must_use]
    pub fn new(name: impl Into<String>, size: usize) -> Self {
        Self { name: name.into(), size, parent: None, keep: false }
    }

    /// Keeps the name taken while this delivered message of the same queue is there, so that its retry starts no second group.
    #[must_use]
    pub fn parent(self, id: u64) -> Self {
        Self { parent: Some(id.to_string()), ..self }
    }

    /// Keeps the name taken until a week after the group's deadline.
    #[must_use]
    pub fn keep(self) -> Self {
        Self { keep: true, ..self }
    }
}

/// What has become of the members of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct GroupCounts {
    /// Acknowledged.
    pub acked: u64,
    /// Dead, expired, dropped or cancelled.
    pub failed: u64,
    /// Unfinished, or never published. In a delivery: the deadline has passed, or an operator has run the follower.
    pub open: u64,
}

impl Message {
    /// Makes it the follower of a group: it is delivered when all members are done. Its [delay](Self::delay) is the deadline, a week by
    /// default. Its id is that of the group.
    #[must_use]
    pub fn follows(self, group: &Group) -> Self {
        self.header("plimsoll-group", serde_json::json!(group).to_string())
    }

    /// Makes it a member of a group of the same queue. If this index was stored before, or the group has ended, it is a duplicate with
    /// the id 0. It is refused if the group is known to have ended without all its members.
    #[must_use]
    pub fn member(self, group: u64, index: usize) -> Self {
        self.header("plimsoll-member", format!("{group}:{index}"))
    }
}

impl Stored {
    /// The counts of its group, if it is a follower. It is delivered also if members have failed.
    #[must_use]
    pub fn group_counts(&self) -> Option<GroupCounts> {
        serde_json::from_str(self.header("plimsoll-group-counts")?).ok()
    }
}

impl Queue {
    /// Publishes a follower, and then its members. Returns the follower.
    ///
    /// # Errors
    /// The first of [`publish`](Self::publish), whose timeout holds for each 1,000 members. Call it again with the same members in the
    /// same order: each is stored once.
    pub async fn publish_group(
        &self,
        group: &Group,
        follower: impl Into<Message>,
        members: Vec<Message>,
    ) -> Result<Published, Error> {
        if members.len() != group.size {
            return Err(Error::invalid(&"the number of members is not the group's size"));
        }
        let published = self.publish(follower.into().follows(group)).await?;
        let mut rest = members.into_iter().enumerate();
        while rest.len() > 0 {
            let some: Vec<_> = rest
                .by_ref()
                .take(1_000)
                .map(|(index, of)| of.member(published.id, index))
                .collect();
            self.publish_all(some).await.into_iter().try_for_each(|of| of.map(drop))?;
        }
        Ok(published)
    }
}

//! The headers that make a message the follower or a member of a group.

use super::{DeadLetter, Fault, HEADERS_MAX, KEY_MAX, NewMessage, QueueId, Seq, StoredMessage};
use crate::name::QueueName;
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use std::str::FromStr;

const FOLLOWER: &str = "plimsoll-group";
const MEMBER: &str = "plimsoll-member";
/// What [`MEMBER`] said, in a dead letter. A search for the group's members finds it, and a redrive makes it a member again.
const PAST_MEMBER: &str = "plimsoll-ended-member";
/// In a member or follower that a redrive moves: the number of the queue in which it died, and its id there.
const RETURNED: &str = "plimsoll-returned";
const ROLES: [&str; 3] = [FOLLOWER, MEMBER, RETURNED];
/// In what is delivered or shown, and in a follower that has left its group's queue.
pub(crate) const COUNTS: &str = "plimsoll-group-counts";
/// The same in a dead letter, whose consumer is no last step. Both names have one length, so either fits.
const FINAL_COUNTS: &str = "plimsoll-ended-counts";
/// The most that the counts are longer than the header that they replace.
pub(crate) const COUNTS_ROOM: usize = 32;
/// The id, the queue and the time with which a job was first published.
pub(crate) const FIRST_ID: &str = "plimsoll-first-id";

pub(crate) const SIZE_MAX: usize = 100_000;
/// The delay of a follower that has none.
pub(crate) const DEADLINE_MS: u64 = 7 * 24 * 60 * 60 * 1_000;

/// A hash of a group's tenant and name. It has no secret, so it is the same after a restore.
pub(crate) type Name = [u64; 2];

/// How long a name stays taken after its group has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Keep {
    No,
    /// While this message is in the queue.
    Parent(Seq),
    /// Unix milliseconds.
    Until(u64),
}

impl Keep {
    /// The parent has left for another queue, and may come back. That event has no time, so the next upkeep sets the end.
    pub(crate) const MOVED: Self = Self::Until(u64::MAX);
}

/// What a follower says of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Definition {
    pub(crate) name: Name,
    /// A hash; 0 for none.
    pub(crate) tenant: u64,
    /// A hash of the tenant, and of the job that publishes it; 0 for none.
    pub(crate) origin: u64,
    pub(crate) size: usize,
    pub(crate) check: u32,
    pub(crate) keep: Keep,
}

/// A message can be both.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Role {
    pub(crate) follower: Option<Definition>,
    /// Its group, and its index there.
    pub(crate) member: Option<(Seq, usize)>,
    /// How many other groups of the follower's origin may lack members.
    pub(crate) concurrent: Option<usize>,
    /// The follower takes the place of its origin's incomplete group of that name.
    pub(crate) replaces: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    name: String,
    size: usize,
    check: Option<u32>,
    parent: Option<String>,
    keep: Option<bool>,
    origin: Option<String>,
    concurrent: Option<usize>,
    replace: Option<bool>,
}

fn header<'a>(message: &'a NewMessage, name: &str) -> Option<&'a str> {
    message.headers.get(name)
}

fn hash(bytes: &[u8]) -> Name {
    let all = digest(&SHA256, bytes);
    [0, 1].map(|nth| u64::from_le_bytes(all.as_ref().as_chunks().0[nth]))
}

/// As [`Definition::tenant`].
pub(crate) fn tenant_of(message: &NewMessage) -> u64 {
    message.owner().map_or(0, |name| hash(name.as_bytes())[0].max(1))
}

/// The id of the group's follower, if this header says that a message is or was a member.
pub(crate) fn of_member(name: &str, value: &str) -> Option<Seq> {
    (name == MEMBER || name == PAST_MEMBER).then(|| value.split_once(':')?.0.parse().ok())?
}

pub(crate) fn has_role(message: &NewMessage) -> bool {
    ROLES.iter().any(|name| message.headers.contains(name))
}

pub(crate) fn is_role(name: &str) -> bool {
    ROLES.contains(&name)
}

/// The name of the group that goes on for this one when its follower has come back.
pub(crate) const fn returned_name(id: Seq) -> Name {
    [u64::MAX, id.0]
}

fn pair<A: FromStr, B: FromStr>(text: &str) -> Option<(A, B)> {
    text.split_once(':').and_then(|(first, second)| first.parse().ok().zip(second.parse().ok()))
}

/// Only a redrive may say that a message has returned.
pub(crate) fn drop_claimed_return(message: &mut NewMessage) {
    message.headers.remove(|name| name == RETURNED);
}

/// Gives a message that a redrive has moved to `queue` those of its roles back that its groups there still need.
pub(crate) fn rejoin(
    copy: &mut NewMessage,
    queue: QueueId,
    misses_member: impl Fn((Seq, usize)) -> bool,
    size_if_away: impl Fn(Seq) -> Option<usize>,
) {
    let origin = header(copy, RETURNED).and_then(pair::<u64, Seq>);
    let member = header(copy, PAST_MEMBER).and_then(pair);
    copy.headers.remove(|name| is_role(name) || name == PAST_MEMBER);
    let Some((_, id)) = origin.filter(|(died_in, _)| *died_in == queue.0) else { return };
    if let Some((group, index)) = member.filter(|member| misses_member(*member)) {
        add_once(copy, MEMBER, format!("{group}:{index}"));
    }
    if let Some(size) = size_if_away(id) {
        // These two are no longer than the headers that they replace.
        copy.headers.remove(|name| name == COUNTS);
        add_once(copy, FOLLOWER, format!(r#"{{"name":"returned","size":{size}}}"#));
        add_once(copy, RETURNED, format!("{}:{id}", queue.0));
        copy.delay_ms = DEADLINE_MS;
    }
}

/// Gives a message that was read again the headers of groups that its delivery has.
pub(crate) fn copy_headers(from: &NewMessage, to: &mut NewMessage) {
    let is_own = |name: &str| is_role(name) || name == COUNTS;
    to.headers.remove(is_own);
    to.headers.extend(from.headers.iter().filter(|(name, _)| is_own(name)));
}

fn add_once(copy: &mut NewMessage, name: &str, value: String) {
    if header(copy, name).is_none() && copy.headers_size() + name.len() + value.len() <= HEADERS_MAX
    {
        copy.headers.push(name, &value);
    }
}

/// The counts of a follower whose group is not known. Without any, it would pass for that of a group without failures.
pub(crate) fn unknown_counts(message: &NewMessage) -> Option<String> {
    let size = Role::of(message, 0).ok()?.follower?.size;
    Some(format!(r#"{{"acked":0,"failed":0,"open":{size}}}"#))
}

/// Gives a message that moves to another queue what it takes along. `redriven` is what made it a dead letter until now.
pub(crate) fn prepare_move(
    message: &mut StoredMessage,
    from: &QueueName,
    has_groups: bool,
    counts: Option<String>,
    redriven: Option<&DeadLetter>,
) {
    let copy = &mut message.content;
    let had_role = header(copy, PAST_MEMBER).or(header(copy, FINAL_COUNTS)).is_some();
    copy.headers.remove(|name| name == RETURNED || (name == PAST_MEMBER && redriven.is_none()));
    if let Some(member) = header(copy, MEMBER).filter(|_| copy.dead_letter.is_some()) {
        let member = member.to_owned();
        add_once(copy, PAST_MEMBER, member);
    }
    let kept = copy.headers.remove(|name| name == COUNTS || name == FINAL_COUNTS);
    if let Some(counts) = counts.or_else(|| unknown_counts(copy)).or(kept) {
        copy.headers.remove(is_role);
        add_once(copy, if copy.dead_letter.is_some() { FINAL_COUNTS } else { COUNTS }, counts);
    }
    if let Some(letter) = redriven.filter(|_| had_role) {
        add_once(copy, RETURNED, format!("{}:{}", letter.queue.0, letter.seq));
    }
    keep_first_id(message, from, has_groups);
}

pub(crate) fn is_named_job(message: &NewMessage) -> bool {
    header(message, "job").is_some()
}

/// The clients name what a job publishes after this. The time tells apart the jobs of a queue that was made anew, but only
/// a named job has the same in each delivery.
pub(crate) fn keep_first_id(message: &mut StoredMessage, queue: &QueueName, has_groups: bool) {
    let StoredMessage { seq, published_ms, content } = message;
    if has_groups || is_named_job(content) && !content.headers.has_envelope() {
        let published_ms = if is_named_job(content) { *published_ms } else { 0 };
        add_once(content, FIRST_ID, format!("{seq}:{}:{published_ms}", queue.as_str()));
    }
}

impl Role {
    fn of_follower(text: &str, tenant: u64, deadline_ms: u64) -> Result<Self, String> {
        let Written { name, size, check, parent, keep, origin, concurrent, replace } =
            serde_json::from_str(text).map_err(|why| why.to_string())?;
        if !(1..=KEY_MAX).contains(&name.len()) || size > SIZE_MAX {
            return Err(format!(
                "name must have 1 to {KEY_MAX} bytes, and size must be 0 to {SIZE_MAX}"
            ));
        }
        let own = |text: &String| hash(&[&tenant.to_le_bytes(), text.as_bytes()].concat());
        let origin = origin.as_ref().map_or(0, |of| own(of)[0].max(1));
        let keep = match (parent, keep) {
            // A publisher that is still at it must learn that the deadline has passed.
            (_, Some(true)) => Keep::Until(deadline_ms.saturating_add(DEADLINE_MS)),
            (Some(id), _) => {
                Keep::Parent(id.parse().map_err(|_| "parent must be the id of a message")?)
            }
            (None, _) => Keep::No,
        };
        let (name, check) = (own(&name), check.unwrap_or(0));
        let follower = Some(Definition { name, tenant, origin, size, check, keep });
        Ok(Self { follower, member: None, concurrent, replaces: replace == Some(true) })
    }

    pub(crate) fn of(message: &NewMessage, published_ms: u64) -> Result<Self, Fault> {
        let invalid = |name, why: &str| Fault::Invalid(format!("the header {name}: {why}").into());
        let follower = header(message, FOLLOWER).map(|text| {
            let deadline_ms = published_ms.saturating_add(message.delay_ms);
            Self::of_follower(text, tenant_of(message), deadline_ms)
                .map_err(|why| invalid(FOLLOWER, &why))
        });
        let member = header(message, MEMBER).map(|text| {
            pair(text)
                .ok_or_else(|| invalid(MEMBER, "expected a group's id and an index, as in 17:0"))
        });
        let mut role = follower.transpose()?.unwrap_or_default();
        if let Some(group) = &mut role.follower
            && let Some((_, id)) = header(message, RETURNED).and_then(pair::<u64, Seq>)
        {
            group.name = returned_name(id);
        }
        Ok(Self { member: member.transpose()?, ..role })
    }

    pub(crate) const fn is_none(&self) -> bool {
        self.follower.is_none() && self.member.is_none()
    }
}

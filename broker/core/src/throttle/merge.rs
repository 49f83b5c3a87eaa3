//! Declarations of one name become one throttle: the strictest of them all. Pure.

use crate::api::{ActiveThrottle, Fault, Missing, QueueThrottle, Throttle, ThrottleConflict};

/// Each grant checks all limits in effect.
const LIMITS_MAX: usize = 16;

/// Adds the declaration of so many sessions, whatever its key.
pub(super) fn tighten(all: &mut ActiveThrottle, one: &Throttle, sessions: u64) {
    all.sessions += sessions;
    if one.when_key_missing == Missing::SharedBucket {
        all.throttle.when_key_missing = Missing::SharedBucket;
    }
    let limits = &mut all.throttle.limits;
    // A longer window stays even if a shorter one implies it, because deliveries from before the shorter one count in it.
    for &new in &one.limits {
        if !limits.iter().any(|old| old.per_ms >= new.per_ms && old.implies(new)) {
            limits.retain(|old| !(new.per_ms >= old.per_ms && new.implies(*old)));
            limits.push(new);
        }
    }
    limits.sort_unstable_by_key(|limit| limit.per_ms);
}

/// The throttles of a queue's settings and of its sessions, by name. The first count as no session.
pub(crate) fn merge<'a>(
    set: &[QueueThrottle],
    declared: impl Iterator<Item = &'a Throttle>,
) -> Vec<ActiveThrottle> {
    let mut all: Vec<_> =
        set.iter().map(|of| ActiveThrottle { throttle: of.throttle(), sessions: 0 }).collect();
    all.sort_unstable_by(|one, other| one.throttle.name.cmp(&other.throttle.name));
    for one in declared {
        match all.binary_search_by(|of| of.throttle.name.cmp(&one.name)) {
            Ok(at) => tighten(&mut all[at], one, 1),
            Err(at) => all.insert(at, ActiveThrottle { throttle: one.clone(), sessions: 1 }),
        }
    }
    all
}

/// Checks a declaration against the others of its name. `queues` gives the names of their queues.
pub(super) fn check<'a>(
    asked: &Throttle,
    others: impl IntoIterator<Item = &'a Throttle>,
    queues: impl FnOnce() -> Vec<String>,
) -> Result<(), Fault> {
    let mut all = ActiveThrottle { throttle: asked.clone(), sessions: 0 };
    for other in others {
        if other.key != asked.key {
            return Err(Fault::ThrottleConflict(Box::new(ThrottleConflict {
                throttle: asked.name.clone(),
                key: other.key.clone(),
                asked: asked.key.clone(),
                queues: queues(),
            })));
        }
        tighten(&mut all, other, 0);
    }
    if all.throttle.limits.len() > LIMITS_MAX {
        let why = format!("throttle {:?} would have more than {LIMITS_MAX} limits", asked.name);
        return Err(Fault::ThrottlesFull(why.into()));
    }
    Ok(())
}

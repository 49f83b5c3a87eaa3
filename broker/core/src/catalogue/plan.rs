//! What a declaration and a deletion are answered, and what is to be written for them.

use super::{Catalogue, QUEUES_MAX, QueueMeta, Record};
use crate::api::{Declared, Fault, QueueId, QueueSettings, SUBSCRIPTIONS_MAX};
use crate::name::QueueName;

impl Catalogue {
    /// What declaring this does, and the record for it; none if nothing changes. The record is to be durable, and then
    /// applied, before the answer.
    ///
    /// # Errors
    /// Settings out of bounds, too many queues, or another directory than the queue has: [`Fault::Invalid`]. Other settings
    /// without `if_match`: [`Fault::OtherSettings`]. Another revision than `if_match`, or no such queue with it:
    /// [`Fault::OtherRevision`].
    #[cfg(test)]
    pub(crate) fn plan_declare(
        &self,
        name: &QueueName,
        settings: &QueueSettings,
        if_match: Option<u64>,
        now_ms: u64,
    ) -> Result<(Declared, Option<Record>), Fault> {
        self.plan_declare_among(u8::MAX, name, settings, if_match, now_ms)
    }

    /// The same, where a new queue must belong to one of so many shards. They are counted from that of queue 1.
    pub(crate) fn plan_declare_among(
        &self,
        shards: u8,
        name: &QueueName,
        settings: &QueueSettings,
        if_match: Option<u64>,
        now_ms: u64,
    ) -> Result<(Declared, Option<Record>), Fault> {
        let all = self.format().shards;
        let is_used = |shard| (shard + all - 1) % all < shards.max(1);
        self.plan_declare_in(is_used, name, settings, if_match, now_ms)
    }

    /// The same, where a new queue must belong to a shard that `is_wanted`.
    pub(crate) fn plan_declare_in(
        &self,
        is_wanted: impl Fn(u8) -> bool,
        name: &QueueName,
        settings: &QueueSettings,
        if_match: Option<u64>,
        now_ms: u64,
    ) -> Result<(Declared, Option<Record>), Fault> {
        settings.check().map_err(|error| invalid(error.to_string()))?;
        let queue = self.get(name);
        let at = queue.map_or(0, |queue| queue.revision);
        // Without a queue no revision is the right one, not even 0.
        if if_match.is_some_and(|wanted| queue.is_none() || wanted != at) {
            return Err(Fault::OtherRevision { queue: name.clone(), revision: at });
        }
        let Some(queue) = queue else {
            let Some(topic) = self.topic_for(settings)? else {
                return self.plan_new(self.free_id(is_wanted), name, settings, now_ms);
            };
            // One task reads the topic's log for all of them.
            let id = self.free_id(|shard| shard == self.shard(topic.id));
            let settings = QueueSettings { data_dir: topic.settings.data_dir, ..settings.clone() };
            return self.plan_new(id, name, &settings, now_ms);
        };
        let settings = &mut settings.clone();
        settings.keep_start(&queue.settings);
        // Its settings are not all known: these would take their place.
        if let Some(newer) = self.newer(queue.id) {
            return Err(Fault::NotServed(newer.why().into()));
        }
        if queue.settings == *settings {
            return Ok((Declared::Same(at), None));
        }
        if if_match.is_none() {
            return Err(Fault::OtherSettings { queue: name.clone(), revision: at });
        }
        // One that was deleted since must not keep its queue from any other change.
        if queue.settings.dead_letter_queue != settings.dead_letter_queue {
            self.check_letters(name, settings)?;
        }
        if queue.settings.data_dir != settings.data_dir {
            return Err(invalid(
                "data_dir cannot be changed: it is fixed when the queue is declared".to_owned(),
            ));
        }
        for (field, is_allowed) in [
            ("topic", queue.settings.topic.is_some() == settings.topic.is_some()),
            ("subscription", queue.settings.subscribed_to() == settings.subscribed_to()),
            ("ordering_key", queue.settings.ordering_key == settings.ordering_key),
            ("unique_key", queue.settings.may_get_unique_key(&settings.unique_key)),
        ] {
            if !is_allowed {
                return Err(invalid(format!(
                    "{field} cannot be changed: it is fixed when the queue is declared"
                )));
            }
        }
        let revision = at.saturating_add(1);
        Ok((Declared::Changed(revision), Some(declare(queue.id, name, settings, revision, now_ms))))
    }

    fn plan_new(
        &self,
        id: QueueId,
        name: &QueueName,
        settings: &QueueSettings,
        now_ms: u64,
    ) -> Result<(Declared, Option<Record>), Fault> {
        let directories = self.format().directories.len();
        if usize::from(settings.data_dir) >= directories {
            let has = match directories {
                1 => "one data directory, number 0".to_owned(),
                _ => format!("{directories} data directories, numbers 0 to {}", directories - 1),
            };
            let asked = settings.data_dir;
            return Err(invalid(format!("data_dir is {asked}, but this broker has {has}")));
        }
        if self.len() >= QUEUES_MAX {
            return Err(invalid(format!("there are {QUEUES_MAX} queues, and no more are allowed")));
        }
        self.check_letters(name, settings)?;
        Ok((Declared::Created, Some(declare(id, name, settings, 1, now_ms))))
    }

    /// The topic of a new subscription.
    fn topic_for(&self, settings: &QueueSettings) -> Result<Option<&QueueMeta>, Fault> {
        let Some(name) = settings.subscribed_to() else { return Ok(None) };
        let why = match self.get(name) {
            None => "does not exist",
            Some(topic) if topic.settings.topic.is_none() => "is not a topic",
            Some(topic) if topic.settings.restoring.is_some() && settings.restoring.is_none() => {
                return Err(Fault::Unavailable(crate::api::RESTORING.into()));
            }
            Some(topic) if topic.settings.restoring != settings.restoring => {
                "is not of this backup"
            }
            Some(_) if self.count_subscriptions(name) >= SUBSCRIPTIONS_MAX => {
                &format!("has {SUBSCRIPTIONS_MAX} subscriptions, and no more are allowed")
            }
            topic => return Ok(topic),
        };
        Err(invalid(format!("subscription.topic: {:?} {why}", name.as_str())))
    }

    /// The next number that belongs to a shard that is wanted.
    fn free_id(&self, is_wanted: impl Fn(u8) -> bool) -> QueueId {
        let next = self.next_id();
        let mut ids =
            (0..self.format().shards).map(|more| QueueId(next.0.saturating_add(more.into())));
        ids.find(|id| is_wanted(self.shard(*id))).unwrap_or(next)
    }

    /// Dead letters must go to a queue that is there, and never come back to this one: each would go round for ever. By names, so
    /// that it also holds for a queue that was deleted and is declared again.
    fn check_letters(&self, name: &QueueName, settings: &QueueSettings) -> Result<(), Fault> {
        let Some(first) = settings.dead_letter_queue.as_deref() else { return Ok(()) };
        let mut next = Some(first);
        // There was no round before this, so that the way ends.
        while let Some(to) = next {
            if to == name.as_str() {
                return Err(invalid(format!(
                    "dead_letter_queue: dead letters would come back from {first:?}"
                )));
            }
            let queue = self.by_name.get::<str>(to);
            // A backup may have it later, or not at all.
            if queue.is_none() && to == first && settings.restoring.is_none() {
                return Err(invalid(format!("dead_letter_queue: there is no queue {first:?}")));
            }
            if to == first && queue.is_some_and(|queue| !queue.settings.is_queue()) {
                return Err(invalid(format!(
                    "dead_letter_queue: {first:?} is a topic or a subscription"
                )));
            }
            next = queue.and_then(|queue| queue.settings.dead_letter_queue.as_deref());
        }
        Ok(())
    }

    /// The queue that deleting this takes, and the record for it. The queue is gone when that is durable.
    ///
    /// # Errors
    /// [`Fault::NoQueue`]; another revision than `if_match`: [`Fault::OtherRevision`].
    pub(crate) fn plan_delete(
        &self,
        name: &QueueName,
        if_match: Option<u64>,
        now_ms: u64,
    ) -> Result<(QueueMeta, Record), Fault> {
        let queue = self.get(name).ok_or_else(|| Fault::NoQueue(name.clone()))?;
        if if_match.is_some_and(|wanted| wanted != queue.revision) {
            return Err(Fault::OtherRevision { queue: name.clone(), revision: queue.revision });
        }
        if self.count_subscriptions(name) > 0 {
            return Err(Fault::HasSubscriptions(name.clone()));
        }
        Ok((queue.clone(), Record::Delete { id: queue.id, at_ms: now_ms }))
    }
}

fn declare(
    id: QueueId,
    name: &QueueName,
    settings: &QueueSettings,
    revision: u64,
    at_ms: u64,
) -> Record {
    Record::Declare {
        id,
        name: name.clone(),
        settings: settings.clone(),
        revision,
        at_ms,
        first_id: None,
        states_max_dead: false,
    }
}

fn invalid(said: String) -> Fault {
    Fault::Invalid(said.into())
}

//! A catalogue from the records that are left of it.

use super::{Catalogue, Format, Id, QueueMeta, Record};
use crate::api::{QueueId, QueueSettings};
use crate::name::QueueName;

impl Catalogue {
    /// Takes each record whether or not it fits the ones before.
    pub(crate) fn salvage(shards: u8, records: impl Iterator<Item = Record>) -> Option<Self> {
        let (broker, receipt_key) = (Id([0; 16]), [0; 16]);
        let mut all =
            Self::new(Format { broker, shards, receipt_key, directories: vec![broker] }).ok()?;
        for record in records {
            match record.parts().0.clone() {
                Record::Format(format) | Record::Begin { format, .. } => all.format = format,
                Record::Queue(meta) => all.force(meta),
                Record::Declare {
                    id,
                    name,
                    settings,
                    revision,
                    at_ms: changed_ms,
                    first_id,
                    states_max_dead,
                } => {
                    let meta = QueueMeta {
                        id,
                        name,
                        settings,
                        revision,
                        created_ms: 0,
                        changed_ms,
                        first_id,
                        states_max_dead,
                    };
                    all.force(meta);
                }
                Record::Carried(change) => drop(all.apply(&Record::Admin(change))),
                other => drop(all.apply(&other)),
            }
        }
        Some(all)
    }

    /// Lists a queue of which only messages are left.
    pub(crate) fn adopt(&mut self, id: QueueId) -> Option<QueueName> {
        let mut names = (0..)
            .map_while(|nth| QueueName::new(&format!("salvaged{}-{}", "-".repeat(nth), id.0)).ok());
        let name = names.find(|name| self.get(name).is_none())?;
        let settings = QueueSettings::default();
        let meta = QueueMeta {
            id,
            name: name.clone(),
            settings,
            revision: 1,
            created_ms: 0,
            changed_ms: 0,
            first_id: None,
            states_max_dead: false,
        };
        self.force(meta);
        Some(name)
    }

    /// Removes the subscriptions whose topic is not listed, because no restore could declare them.
    pub(crate) fn remove_orphans(&mut self) -> Vec<QueueName> {
        let is_topic =
            |name: &QueueName| self.get(name).is_some_and(|queue| queue.settings.topic.is_some());
        let is_orphan = |queue: &&QueueMeta| {
            queue.settings.subscribed_to().is_some_and(|topic| !is_topic(topic))
        };
        let orphans = Vec::from_iter(self.iter().filter(is_orphan).map(|queue| queue.name.clone()));
        for name in &orphans {
            if let Some(queue) = self.take(name) {
                self.names.remove(&queue.id);
            }
        }
        orphans
    }

    fn force(&mut self, queue: QueueMeta) {
        let (id, name) = (queue.id, queue.name.clone());
        if let Some(replaced) = self.put(queue) {
            self.names.remove(&replaced.id);
        }
        self.names.insert(id, name);
    }
}

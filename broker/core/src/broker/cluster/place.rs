//! Which shard a queue of a cluster belongs to. Pure.

use crate::api::QueueSettings;
use crate::catalogue::{Catalogue, QueueMeta};
use crate::name::QueueName;

/// The dead-letter queue that these settings name.
fn letters_go_to<'a>(catalogue: &'a Catalogue, settings: &QueueSettings) -> Option<&'a QueueMeta> {
    catalogue.get(&QueueName::new(settings.dead_letter_queue.as_deref()?).ok()?)
}

/// The shard of a queue that is declared. `choices` are the shards for a queue that needs no other, each with a rank. The lowest
/// is best. Dead letters move faster within a shard.
pub(in crate::broker) fn shard_for(
    catalogue: &Catalogue,
    name: &QueueName,
    settings: &QueueSettings,
    choices: &[(u8, u8)],
) -> u8 {
    let family = name.as_str().split_inclusive(':').next().filter(|family| family.ends_with(':'));
    let sibling = || catalogue.with_prefix(family?).next();
    let sender = || catalogue.sender_to(name);
    let beside =
        catalogue.get(name).or_else(sibling).or_else(|| letters_go_to(catalogue, settings));
    if let Some(queue) = beside.or_else(sender) {
        return catalogue.shard(queue.id);
    }
    let best = choices.iter().min_by_key(|(shard, rank)| (*rank, catalogue.len_of_shard(*shard)));
    best.map_or(0, |(shard, _)| *shard)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::{Format, Id};

    #[test]
    fn a_queue_goes_to_its_family_or_its_dead_letters_and_else_where_there_is_most_room() {
        let id = Id([1; 16]);
        let format = Format { broker: id, shards: 8, receipt_key: id.0, directories: vec![id] };
        let mut catalogue = Catalogue::new(format).unwrap();
        let mut declare = |name: &str, letters: Option<&str>| {
            let name = QueueName::new(name).unwrap();
            let dead_letter_queue = letters.map(str::to_owned);
            let settings = QueueSettings { dead_letter_queue, ..QueueSettings::default() };
            let shard = shard_for(&catalogue, &name, &settings, &[(1, 0), (2, 1), (3, 0)]);
            let (_, record) =
                catalogue.plan_declare_in(|of| of == shard, &name, &settings, None, 0).unwrap();
            catalogue.apply(&record.unwrap()).unwrap();
            catalogue.shard(catalogue.get(&name).unwrap().id)
        };
        assert_eq!(declare("mail:send", None), 1);
        assert_eq!(declare("mail:bulk:low", None), 1);
        assert_eq!(declare("mail", None), 3);
        assert_eq!(declare("dead", None), 3);
        assert_eq!(declare("jobs", Some("dead")), 3);
        assert_eq!(declare("mail:other", Some("dead")), 1);
    }
}

//! The flags of an imported queue. Its arguments include what its policy says, so the broker knows nothing of policies.

use super::export::{Declared, Fields, Kind};
use super::{Importer, Settings, named, policies, prefix};
use crate::arguments::{Asked, QUEUE_TYPE};
use plimsoll_broker_core::routing::{Arguments, Change, QueueFlags};
use serde_json::{Map, Value};

/// The application's own values of the arguments that a policy has replaced.
const DECLARED: &str = "x-plimsoll-declared";

/// These work through a queue's flags, which cannot be changed.
const FIXED: [&str; 7] = [
    QUEUE_TYPE,
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
    "x-expires",
    "x-consumer-timeout",
    "x-max-priority",
    "x-single-active-consumer",
];

impl<'a> Asked<'a> {
    /// What a later declaration must send as this argument.
    pub(crate) fn declared(self, name: &str) -> Option<&'a Value> {
        let all = &self.0.arguments.0;
        all.get(DECLARED).and_then(|own| own.get(name)).or(all.get(name))
    }
}

fn check_changeable(old: &QueueFlags, new: &QueueFlags) -> Result<(), String> {
    let get = |of: &QueueFlags, name: &str| {
        let is_default =
            |of: &Value| of.is_null() || *of == false || name == QUEUE_TYPE && of == "classic";
        of.arguments.0.get(name).filter(|of| !is_default(of)).cloned()
    };
    if let Some(name) = FIXED.into_iter().find(|name| get(old, name) != get(new, name)) {
        return Err(format!("it exists with another {name}"));
    } else if Asked(old).diverts_overflow() != Asked(new).diverts_overflow() {
        return Err("it exists with another x-overflow".to_owned());
    } else if old.exclusive || old.prefix != new.prefix {
        return Err("a queue of this name is exclusive, or of another vhost".to_owned());
    }
    Ok(())
}

impl<'a> Importer<'a> {
    pub(super) fn queue(&mut self, vhost: &'a str, queue: &'a Declared) -> Result<(), String> {
        let what = named("queue", &queue.name, vhost);
        let own = self.own_flags(vhost, queue)?;
        let is_quorum = own.arguments.0.get(QUEUE_TYPE).is_some_and(|of| of == "quorum");
        let kind = match is_quorum {
            true => "quorum_queues",
            false if Asked(&own).is_stream() => "streams",
            false => "classic_queues",
        };
        let definition = self.policies.definition(vhost, &queue.name, kind, &mut self.report);
        let added = policies::arguments(&definition, &own.arguments.0, kind);
        // Nobody might ever consume it here, and it would grow without end.
        if queue.name.starts_with("amq.") || own.auto_delete && !own.durable {
            self.temporary.insert((vhost, &queue.name));
            match added.is_empty() {
                true => self
                    .report
                    .skip(&what, "it is temporary, and its client declares and binds it again"),
                false => self.report.lose(
                    &what,
                    "it is temporary, and lacks its policy when its client declares it again",
                ),
            }
            return Ok(());
        }
        let name = self.claim(Kind::Queue, vhost, &queue.name)?;
        let flags = self.with_policy(own.clone(), added, &what);
        let lacks_limit =
            is_quorum && flags.arguments.0.get("x-delivery-limit").is_none_or(Value::is_null);
        let version = self.export.major_version();
        if lacks_limit && version.is_none() {
            self.report.note(
                "quorum queues without a delivery limit",
                "they get no limit, because the file has no rabbit_version; RabbitMQ 4 would give them a limit of 20",
            );
        }
        let old = self.now.queues.get(&name);
        let wanted = Settings::new(old, &flags, lacks_limit && version >= Some(4));
        if let Some(old) = old {
            let same = Asked(&own).check_same(Asked(old), name.as_str()).map_err(|why| why.text);
            same.and_then(|()| check_changeable(old, &flags))
                .map_err(|why| format!("{why}; delete it first"))?;
        } else {
            self.add(Change::Queue(name.clone(), flags))?;
        }
        self.settings.insert(name, wanted);
        Ok(())
    }

    /// Those that the application's declaration gives it.
    fn own_flags(&self, vhost: &str, queue: &Declared) -> Result<QueueFlags, String> {
        let (durable, auto_delete) = (queue.durable.unwrap_or(true), queue.auto_delete);
        let mut arguments = queue.arguments.clone();
        arguments.retain(|name, value| name != QUEUE_TYPE || *value != "undefined");
        let by_default = self.export.default_queue_type(vhost).filter(|_| durable && !auto_delete);
        let kind = queue.kind.as_deref().or(by_default).unwrap_or_default();
        // Some versions write the name of the type's module.
        if let kind @ ("quorum" | "stream") =
            kind.trim_start_matches("rabbit_").trim_end_matches("_queue")
        {
            arguments.entry(QUEUE_TYPE.to_owned()).or_insert(kind.into());
        }
        let (prefix, arguments) = (prefix(vhost)?, Arguments(arguments));
        let flags = QueueFlags { durable, auto_delete, prefix, arguments, ..QueueFlags::default() };
        Asked(&flags).check().map_err(|why| why.text)?;
        Ok(flags)
    }

    fn with_policy(&mut self, mut flags: QueueFlags, added: Fields, what: &str) -> QueueFlags {
        let mut declared = Map::new();
        for (name, value) in added {
            let mut tried = flags.clone();
            let own = tried.arguments.0.insert(name.clone(), value);
            match Asked(&tried).check() {
                Ok(()) => {
                    declared.extend(own.map(|own| (name, own)));
                    flags = tried;
                }
                Err(why) => self.report.lose(&format!("a part of the policy of {what}"), why.text),
            }
        }
        if !declared.is_empty() {
            flags.arguments.0.insert(DECLARED.to_owned(), declared.into());
        }
        flags
    }
}

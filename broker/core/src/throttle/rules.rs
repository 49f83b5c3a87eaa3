//! Which buckets, ordering group and fairness key a message belongs to. Pure.

use crate::api::{
    ActiveThrottle, Band, Fault, KeyPart, Missing, NewMessage, OrderingKeyMissing, QueueSettings,
    TENANT_HEADER, THROTTLES_MAX, Throttle,
};
use crate::event::BucketId;
use crate::message::{Properties, has_lost_fields};
use crate::tree::CollectTree;
use siphasher::sip::SipHasher24;
use std::collections::BTreeMap;
use std::hash::Hasher;

/// For each throttle of a queue the hash of a message's bucket, or 0.
pub(crate) type Buckets = [u64; THROTTLES_MAX];

/// All that the scheduler needs to know of a message. A hash is 0 if the message has no such key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Label {
    pub(crate) buckets: Buckets,
    /// The hash of its ordering key.
    pub(crate) group: u64,
    /// The hash of its concurrency key. A queue with an ordering key has none.
    pub(crate) slot: u64,
    /// The hash of its fairness key, and the weight of that.
    pub(crate) flow: u64,
    pub(crate) weight: u16,
    /// The same of its tenant.
    pub(crate) tenant: u64,
    pub(crate) tenant_weight: u16,
    pub(crate) is_unclassified: bool,
    /// It has a time to live. Only ordered queues ask.
    pub(crate) expires: bool,
}

impl Label {
    /// The group of a damaged message whose ordering key is lost. It may have had any key.
    pub(crate) const ANY_GROUP: u64 = u64::MAX;
}

/// Keyed with the broker's secret, so that nobody can aim at another's bucket. The top bit is always set.
fn hash(secret: &[u8; 16], prefix: &[&str], values: &[&str]) -> u64 {
    let mut hasher = SipHasher24::new_with_key(secret);
    for text in prefix.iter().chain(values) {
        hasher.write(text.as_bytes());
        // UTF-8 never has this byte.
        hasher.write(&[0xff]);
    }
    hasher.finish() | 1 << 63
}

fn bucket_hash(secret: &[u8; 16], name: &str, values: &[&str]) -> u64 {
    hash(secret, &["throttle", name], values)
}

/// Without values it is the shared bucket, whose hash is that of its throttle.
pub(crate) fn bucket_id(secret: &[u8; 16], name: &str, values: &[&str]) -> BucketId {
    BucketId { throttle: bucket_hash(secret, name, &[]), hash: bucket_hash(secret, name, values) }
}

fn value_of<'a>(message: &'a NewMessage, part: &KeyPart) -> Option<&'a str> {
    match part {
        KeyPart::Header(name) => message.headers.get(name),
        KeyPart::Attribute(name) => message.attributes.get(name),
        KeyPart::FairnessKey => message.fairness_key.as_deref(),
    }
}

/// A message's values for a key; none if it lacks one.
pub(crate) fn key_of<'a>(message: &'a NewMessage, key: &[KeyPart]) -> Option<Vec<&'a str>> {
    key.iter().map(|part| value_of(message, part)).collect()
}

/// Refuses what an ordered queue cannot keep in order. Order is by offset, so all messages of a key must go to one log.
pub(crate) fn check_order(settings: &QueueSettings, message: &NewMessage) -> Result<(), Fault> {
    let key = &settings.ordering_key;
    // Nobody could mend a message that the broker moves.
    if key.is_empty() || message.dead_letter.is_some() || message.moved_from.is_some() {
        return Ok(());
    }
    let why = match key_of(message, key) {
        None if settings.when_ordering_key_missing == OrderingKeyMissing::Unordered => {
            return Ok(());
        }
        None => "lacks a part of its ordering_key",
        Some(_) if message.delay_ms > 0 => "has a delay",
        Some(_) if message.priority != Band::DEFAULT => "has a priority other than the default",
        Some(_) if message.fairness_key.is_some() && !key.contains(&KeyPart::FairnessKey) => {
            "has a fairness key, which is not a part of its ordering_key"
        }
        Some(_) => return Ok(()),
    };
    Err(Fault::Invalid(format!("the queue is ordered, and a message {why}").into()))
}

/// What labels the messages of one queue.
#[derive(Debug)]
pub(crate) struct Rules {
    secret: [u8; 16],
    /// Each with the hash of its name, in the order of [`Buckets`].
    pub(crate) throttles: Vec<(u64, Throttle)>,
    /// For those that apply only to some messages: a header, and its values that count.
    only: BTreeMap<u64, (KeyPart, Vec<String>)>,
    ordering: Vec<KeyPart>,
    /// `max_in_flight_per_key`, and that key.
    pub(crate) per_key: u32,
    pub(crate) concurrency: Vec<KeyPart>,
    /// Set if that key is the unique key of a debounce, which each tenant has for itself.
    tenant_header: Option<KeyPart>,
    weights: BTreeMap<String, u16>,
}

impl Rules {
    pub(crate) fn new(
        secret: [u8; 16],
        settings: &QueueSettings,
        throttles: Vec<ActiveThrottle>,
    ) -> Self {
        let id = |name| bucket_hash(&secret, name, &[]);
        // A session's declaration is for all messages.
        let is_declared =
            |name: &str| throttles.iter().any(|of| of.sessions > 0 && of.throttle.name == name);
        let only = settings.throttles.iter().filter(|of| !is_declared(&of.name)).filter_map(|of| {
            let only = of.only.as_ref()?;
            Some((id(&of.name), (KeyPart::Header(only.header.clone()), only.is.clone())))
        });
        // An ordering key keeps a repeat behind the message in flight anyway.
        let debounces = settings.debounces() && settings.ordering_key.is_empty();
        Self {
            secret,
            only: only.collect_tree(),
            throttles: throttles
                .iter()
                .map(|of| (id(&of.throttle.name), of.throttle.clone()))
                .collect(),
            ordering: settings.ordering_key.clone(),
            per_key: if debounces { 1 } else { settings.max_in_flight_per_key },
            tenant_header: debounces.then(|| KeyPart::Header(TENANT_HEADER.to_owned())),
            concurrency: match settings.concurrency_key.as_slice() {
                _ if debounces => settings.unique_key.clone(),
                [] => vec![KeyPart::FairnessKey],
                parts => parts.to_vec(),
            },
            weights: settings.fairness_weights.clone(),
        }
    }

    /// Both give each message the same label, though their limits may differ.
    pub(crate) fn labels_like(&self, other: &Self) -> bool {
        fn shape((id, of): &(u64, Throttle)) -> (u64, &[KeyPart], Missing) {
            (*id, &of.key, of.when_key_missing)
        }
        self.weights == other.weights
            && (self.per_key, &self.concurrency) == (other.per_key, &other.concurrency)
            && self.tenant_header == other.tenant_header
            && self.only == other.only
            && self.throttles.iter().map(shape).eq(other.throttles.iter().map(shape))
    }

    pub(crate) const fn is_ordered(&self) -> bool {
        !self.ordering.is_empty()
    }

    pub(crate) fn label(&self, message: &NewMessage) -> Label {
        let (is_unclassified, tenant) = (message.attributes.is_unclassified(), &message.tenant);
        let label =
            self.label_by(is_unclassified, tenant.as_deref(), |part| value_of(message, part));
        Label { expires: label.group != 0 && message.ttl_ms.is_some(), ..label }
    }

    /// The same from the headers of its record.
    pub(crate) fn label_record(&self, headers: &[u8]) -> Label {
        if self.is_ordered() && has_lost_fields(headers) {
            return Label { group: Label::ANY_GROUP, weight: 1, ..Label::default() };
        }
        let of = Properties::of(headers).ok();
        let is_unclassified = of.is_some_and(Properties::is_unclassified);
        let label =
            self.label_by(is_unclassified, of.and_then(Properties::tenant), |part| match part {
                KeyPart::Header(name) => of?.header(name),
                KeyPart::Attribute(name) => of?.attribute(name),
                KeyPart::FairnessKey => of?.fairness_key(),
            });
        Label { expires: label.group != 0 && of.is_some_and(Properties::expires), ..label }
    }

    fn label_by<'a>(
        &self,
        is_unclassified: bool,
        tenant: Option<&str>,
        value: impl Fn(&KeyPart) -> Option<&'a str>,
    ) -> Label {
        let values = |key: &[KeyPart]| key.iter().map(&value).collect::<Option<Vec<_>>>();
        let mut label = Label { weight: 1, is_unclassified, ..Label::default() };
        for (bucket, (shared, throttle)) in label.buckets.iter_mut().zip(&self.throttles) {
            if let Some((header, wanted)) = self.only.get(shared)
                && value(header).is_none_or(|value| wanted.iter().all(|one| one != value))
            {
                continue;
            }
            // A broken script must not open a throttle.
            let is_unknown = is_unclassified
                && throttle.key.iter().any(|part| matches!(part, KeyPart::Attribute(_)))
                && !planted!("unclassified_passes");
            *bucket = match values(&throttle.key) {
                Some(values) if !values.is_empty() => {
                    bucket_hash(&self.secret, &throttle.name, &values)
                }
                None if throttle.when_key_missing == Missing::Unthrottled && !is_unknown => 0,
                _ => *shared,
            };
        }
        if self.is_ordered()
            && let Some(values) = values(&self.ordering)
        {
            label.group = hash(&self.secret, &["order"], &values);
        }
        if self.per_key > 0
            && let Some(values) = values(&self.concurrency)
        {
            label.slot =
                match self.tenant_header.as_ref().and_then(|of| tenant.or_else(|| value(of))) {
                    Some(tenant) => hash(&self.secret, &["unique", tenant], &values),
                    None => hash(&self.secret, &["concurrency"], &values),
                };
        }
        if let Some(key) = value(&KeyPart::FairnessKey) {
            label.flow = hash(&self.secret, &["fairness"], &[key]);
            label.weight = self.weights.get(key).copied().unwrap_or(1);
        }
        if let Some(tenant) = tenant {
            label.tenant = hash(&self.secret, &["tenant"], &[tenant]);
            label.tenant_weight = self.weights.get(tenant).copied().unwrap_or(1);
        }
        label
    }

    /// The buckets that a message draws from.
    pub(crate) fn draws(&self, buckets: &Buckets) -> impl Iterator<Item = BucketId> + Clone {
        let all = self.throttles.iter().zip(buckets).filter(|(_, hash)| **hash != 0);
        all.map(|((throttle, _), hash)| BucketId { throttle: *throttle, hash: *hash })
    }

    /// The buckets that every message draws from.
    pub(crate) fn common(&self) -> impl Iterator<Item = BucketId> + Clone {
        let unkeyed = self
            .throttles
            .iter()
            .filter(|(id, of)| of.key.is_empty() && !self.only.contains_key(id));
        unkeyed.map(|(id, _)| BucketId { throttle: *id, hash: *id })
    }

    /// One message may have to wait while another can go.
    pub(crate) fn tells_messages_apart(&self) -> bool {
        self.is_ordered() || self.per_key > 0 || self.common().count() < self.throttles.len()
    }

    /// The throttles of which every message draws from some bucket.
    pub(super) fn unavoidable(&self) -> impl Iterator<Item = u64> {
        let all = self.throttles.iter().filter(|(id, of)| {
            (of.key.is_empty() || of.when_key_missing == Missing::SharedBucket)
                && !self.only.contains_key(id)
        });
        all.map(|(id, _)| *id)
    }

    /// The buckets that a hold of a message's key closes.
    pub(crate) fn to_hold(&self, message: &NewMessage) -> Vec<BucketId> {
        let buckets = self.label(message).buckets;
        let (common, keyed): (Vec<_>, Vec<_>) =
            self.draws(&buckets).partition(|id| self.common().any(|of| of == *id));
        if keyed.is_empty() { common } else { keyed }
    }
}

//! What a shard tells the lender of shared throttles, when that gathers their counts.

use super::throttle_event;
use crate::api::Fault;
use crate::event::{NO_QUEUE, ThrottleEvent};
use crate::owner::deliver::{Deliveries, Sink};
use crate::owner::shard::Shard;
use crate::throttle::{Counts, bucket_id, handed_by};

impl Deliveries {
    /// A throttle's counts from a bucket on. For the `lender` of a term, the shard first stops using any other tokens of it.
    ///
    /// This writes an event. The answer must wait for it, because a leader that was replaced knows too little.
    pub(crate) fn counts(
        &mut self,
        shard: &mut Shard<impl Sink>,
        name: &str,
        from: u64,
        lender: Option<u64>,
    ) -> Result<Counts, Fault> {
        let (grantor, mut version) = (shard.shared.grantor.clone(), Default::default());
        if let Some(term) = lender {
            if !planted!("handover_goes_on") {
                grantor.share(name);
            }
            let followed = grantor.ledger().follow_lender(shard.layout.shard, term);
            version =
                followed.ok_or_else(|| Fault::Unavailable("there is a later lender".into()))?;
            // Picks have tokens that no event has yet.
            self.put_all_back(shard);
        }
        let (boot, (at_us, pending_since_us)) = (grantor.boot, self.pending_since(shard));
        let drawn = ThrottleEvent::Drawn { boot, at_us, pending_since_us, draws: Vec::new() };
        throttle_event(shard, NO_QUEUE, drawn);
        let own = if self.paced.pending.is_empty() { at_us } else { handed_by(at_us) };
        let times = (at_us, own.max(self.paced.inherited.handed_by));
        let throttle = bucket_id(&shard.layout.key, name, &[]).throttle;
        let mut counts = shard.state.history.counts(throttle, from, times, &shard.time.stamp());
        counts.version = version;
        Ok(counts)
    }
}

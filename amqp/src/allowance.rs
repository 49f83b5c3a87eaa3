//! How many bytes a worker may publish at level hard, in the place of the deliveries that it holds. Pure.

#[derive(Debug, Default)]
pub(crate) struct Allowance {
    held: u64,
    spent: u64,
    paid_ahead: u64,
}

impl Allowance {
    pub(crate) const fn hold(&mut self, bytes: u64) {
        self.held += bytes;
    }

    /// Only an ack frees space, and so pays for what was published. It passes the publishes of other channels, so it also pays ahead
    /// for so many bytes of those.
    pub(crate) fn release(&mut self, bytes: u64, is_acked: bool, waiting: u64) {
        self.held -= bytes;
        let paid = self.paid_ahead + if is_acked { bytes } else { 0 };
        self.paid_ahead = paid.saturating_sub(self.spent).min(waiting);
        self.spent = self.spent.saturating_sub(paid);
    }

    /// Charges a channel, if it can pay. One without deliveries may use what its connection's other channels leave. That never stops
    /// those from using their own.
    pub(crate) const fn spend(&mut self, connection: &mut Self, bytes: u64) -> bool {
        if self.spent + bytes <= self.held {
            self.spent += bytes;
        } else if self.held > 0
            || connection.spent + bytes > connection.held + connection.paid_ahead
        {
            return false;
        }
        connection.spent += bytes;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_channel_gets_what_is_left_and_takes_nothing_from_the_first() {
        let [mut worker, mut second, mut connection] = <[Allowance; 3]>::default();
        worker.hold(10);
        connection.hold(10);
        assert!(worker.spend(&mut connection, 4));
        assert!(!second.spend(&mut connection, 7) && second.spend(&mut connection, 6));
        assert!(!worker.spend(&mut connection, 7) && worker.spend(&mut connection, 6));
        for (is_acked, may_publish) in [(false, false), (true, true)] {
            connection.release(10, is_acked, 0);
            connection.hold(10);
            assert_eq!(second.spend(&mut connection, 4), may_publish);
        }
    }

    #[test]
    fn acks_pay_ahead_only_for_publishes_that_wait() {
        let [mut second, mut connection] = <[Allowance; 2]>::default();
        connection.hold(30);
        (0..3).for_each(|_| connection.release(10, true, 25));
        assert!(second.spend(&mut connection, 25) && !second.spend(&mut connection, 1));
    }
}

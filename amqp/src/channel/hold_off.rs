//! Makes Celery's library wait for room without filling its socket.
//!
//! That library breaks a connection that is not read for a second, drops what it has not sent, and connects again without an error. But
//! it reads before each publish, and answers a channel's close by opening the channel again and waiting for the reply. So the broker
//! closes the channel, takes all publishes that were on their way, and replies only when they are stored. Celery then repeats the
//! publish that it was about to send.

use super::Channel;
use crate::exception::NO_ROOM;
use crate::link::WAITING_MAX;
use crate::wire;

impl Channel {
    pub(super) fn hold_off_if_needed(&mut self) {
        let link = &self.link;
        let is_needed = link.terms.may_be_celery
            && !self.holds_off
            && link.waiting.available_permits() < WAITING_MAX as usize / 4 * 3
            && self.lines.are_refused()
            && !self.client_awaits_publishes()
            && self.transaction.is_none()
            // A consumer must go on reading its deliveries.
            && !link.worker.has_consumed()
            && self.consumers.is_empty();
        if is_needed {
            let why = NO_ROOM.because("earlier publishes had to wait for room, and are stored by now; publish this one again");
            self.send(|out| why.write(out, self.number, wire::PUBLISH));
            link.holding_off.send_modify(|count| *count += 1);
            self.holds_off = true;
        }
    }
}

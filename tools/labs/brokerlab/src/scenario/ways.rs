//! The ways in which messages are published, received and acknowledged, and how often each worked.

use crate::client::{Encoding, Wire};
use crate::report::Report;
use std::collections::HashMap;
use std::fmt;

/// In `million` chance gives each way about a tenth of its kind, or more. It leaves one out of so many less than once in 10^9 runs.
const ENOUGH: u64 = 200;

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Way {
    Publish,
    PublishGathered(Encoding),
    Receive,
    Stream(Wire, Encoding),
    Ack,
    AckGathered,
}

impl fmt::Display for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Publish => write!(f, "publishes to one queue"),
            Self::PublishGathered(encoding) => write!(f, "gathered publishes, {encoding}"),
            Self::Receive => write!(f, "receives"),
            Self::Stream(wire, encoding) => write!(f, "streams, {wire}, {encoding}"),
            Self::Ack => write!(f, "acks to one queue"),
            Self::AckGathered => write!(f, "gathered acks"),
        }
    }
}

/// Every way in which a stream can come.
pub(super) const STREAMS: [(Wire, Encoding); 5] = [
    (Wire::H1, Encoding::Lines),
    (Wire::H1, Encoding::Frames),
    (Wire::H2, Encoding::Lines),
    (Wire::H2, Encoding::Frames),
    (Wire::Binary, Encoding::Frames),
];

#[derive(Clone, Copy, Debug, Default)]
struct Count {
    requests: u64,
    messages: usize,
    /// Requests with messages of several queues.
    several: u64,
}

/// Counts of the requests that stored, delivered or acknowledged something.
#[derive(Debug, Default)]
pub(super) struct Ways(HashMap<Way, Count>);

impl Ways {
    /// A request has worked for so many messages of each of its queues.
    pub(super) fn add(&mut self, way: Way, messages: &[usize]) {
        let count = self.0.entry(way).or_default();
        let queues = messages.iter().filter(|messages| **messages > 0).count();
        count.requests += u64::from(queues > 0);
        count.several += u64::from(queues > 1);
        count.messages += messages.iter().sum::<usize>();
    }

    /// Puts the counts into a report. A way that never worked is a breach, unless the run was too short to tell.
    pub(super) fn tell(&self, streamed: bool, report: &mut Report) {
        let streams = STREAMS.map(|(wire, encoding)| Way::Stream(wire, encoding));
        let kinds = [
            [&[Way::Publish][..], &Encoding::ALL.map(Way::PublishGathered)].concat(),
            [&[Way::Receive][..], if streamed { &streams } else { &[] }].concat(),
            vec![Way::Ack, Way::AckGathered],
        ];
        let count = |way: &Way| self.0.get(way).copied().unwrap_or_default();
        for ways in kinds {
            let all: u64 = ways.iter().map(|way| count(way).requests).sum();
            for way in ways {
                let Count { requests, messages, several } = count(&way);
                let figure = match (requests, several) {
                    (0, _) => "never taken".to_owned(),
                    (_, 0) => format!("{requests} with {messages} messages"),
                    _ => {
                        format!("{requests} with {messages} messages, {several} for several queues")
                    }
                };
                report.line(&way.to_string(), figure);
                let never = format!("{way}: never taken, beside {all} other requests of its kind");
                report.expect(requests > 0 || all < ENOUGH, never);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_way_that_never_worked_is_a_breach_when_chance_cannot_explain_it() {
        for (others, messages, breaches) in [(ENOUGH - 1, 0, 0), (ENOUGH, 0, 1), (ENOUGH, 1, 0)] {
            let (mut ways, mut report) = (Ways::default(), Report::new("ways"));
            (0..others).for_each(|_| ways.add(Way::Ack, &[1]));
            ways.add(Way::AckGathered, &[messages]);
            ways.tell(true, &mut report);
            assert_eq!(report.breaches(), breaches);
        }
    }
}

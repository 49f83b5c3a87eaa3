//! Medians and ratios of the rounds. Pure.

use crate::results::{Series, Turn};
use crate::stats::Rounds;

pub(crate) type Measure = fn(&Turn) -> Option<f64>;
pub(crate) const RATE: Measure = |turn| Some(turn.rate);
pub(crate) const P99: Measure = |turn| Some(turn.way?[1]);

pub(crate) fn median(series: &Series, measure: Measure) -> Option<f64> {
    Rounds::new(series.turns.iter().filter_map(measure).collect()).map(|rounds| rounds.median())
}

/// Each ratio is of two turns of the same round, which saw the same state of the disk.
pub(crate) fn ratios(of: &Series, to: &Series, measure: Measure) -> Option<Rounds> {
    Rounds::new(
        of.turns
            .iter()
            .zip(&to.turns)
            .filter_map(|(of, to)| Some(measure(of)? / measure(to)?))
            .collect(),
    )
}

/// The peer with the highest median rate.
pub(crate) fn fastest_peer(all: &[Series]) -> Option<&Series> {
    let rates = all.iter().filter(|of| of.peer).filter_map(|of| Some((of, median(of, RATE)?)));
    rates.max_by(|a, b| a.1.total_cmp(&b.1)).map(|(series, _)| series)
}

/// Whether it kept the fixed rate in most turns. If not, its waits only say how long a turn is.
pub(crate) fn keeps_up(series: &Series) -> bool {
    2 * series.turns.iter().filter(|turn| turn.behind).count() < series.turns.len()
}

/// The peer with the lowest median p99, of those that keep up.
pub(crate) fn promptest_peer(all: &[Series]) -> Option<&Series> {
    let peers = all.iter().filter(|of| of.peer && keeps_up(of));
    let waits = peers.filter_map(|of| Some((of, median(of, P99)?)));
    waits.min_by(|a, b| a.1.total_cmp(&b.1)).map(|(series, _)| series)
}

/// Whether it is a peer that made less than half the fastest peer's rate in the first round.
pub(crate) fn is_outrun(series: &Series, all: &[Series]) -> bool {
    let first = |of: &Series| of.turns.first().filter(|_| of.peer).map(|turn| turn.rate);
    first(series).is_some_and(|rate| all.iter().filter_map(first).any(|other| other > 2.0 * rate))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::results::Cost;

    pub(crate) fn series(system: &str, peer: bool, rates: &[f64]) -> Series {
        let turns = rates.iter().map(|&rate| Turn {
            rate,
            rate_in_load: rate,
            server: Cost { processor: 1.0 / rate, ..Cost::default() },
            way: Some([1e3 / rate; 3]),
            ..Turn::default()
        });
        Series { system: system.to_owned(), peer, turns: turns.collect() }
    }

    #[test]
    fn only_peers_outrun_each_other() {
        let all = [(false, 99.), (false, 1.), (true, 10.), (true, 5.), (true, 4.)]
            .map(|(peer, rate)| series("", peer, &[rate]));
        assert_eq!(
            all.each_ref().map(|one| is_outrun(one, &all)),
            [false, false, false, false, true]
        );
    }

    #[test]
    fn a_peer_that_is_mostly_behind_has_no_latency() {
        let mut all = [series("a", true, &[9.; 3]), series("b", true, &[1.; 3])];
        for (turn, best) in [(0, "a"), (1, "b")] {
            all[0].turns[turn].behind = true;
            assert_eq!(promptest_peer(&all).unwrap().system, best);
        }
    }

    #[test]
    fn ratios_are_of_the_same_round() {
        let (of, to) = (series("a", false, &[2., 8., 3.]), series("b", true, &[1., 4., 6.]));
        assert_eq!(ratios(&of, &to, RATE).unwrap().median(), 2.0);
    }

    #[test]
    fn the_fastest_peer_is_chosen_by_its_median() {
        let all = [
            series("ours", false, &[9., 9., 9.]),
            series("failed", true, &[]),
            series("steady", true, &[3., 3., 3.]),
            series("lucky", true, &[1., 20., 1.]),
        ];
        assert_eq!(fastest_peer(&all).unwrap().system, "steady");
        assert!(fastest_peer(&all[..2]).is_none());
    }
}

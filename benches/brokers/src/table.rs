//! The results as Markdown. Pure.

use crate::judge::{Measure, P99, RATE, fastest_peer, keeps_up, median, promptest_peer, ratios};
use crate::prove::PUBLISHES;
use crate::results::{Part, Results, Series, Turn};
use crate::rows::{Kind, PROCESSOR_TARGET};
use crate::stats::Rounds;

type Line = Vec<String>;

/// Heading, measure and decimal places.
type Column = (&'static str, Measure, usize);

/// The share of a processor from which the servers that have no turn are said to disturb.
const OTHERS: f64 = 0.05;
const IN_LOAD: Measure = |turn| Some(turn.rate_in_load);

const COSTS: [Column; 9] = [
    ("server µs", |turn| Some(turn.server.processor), 1),
    ("switches", |turn| Some(turn.server.switches), 2),
    ("wake-ups", |turn| Some(turn.server.wakeups), 2),
    ("syscalls", |turn| turn.server.calls, 2),
    ("bytes written", |turn| Some(turn.server.written), 0),
    ("client µs", |turn| Some(turn.client.processor), 1),
    ("switches", |turn| Some(turn.client.switches), 2),
    ("wake-ups", |turn| Some(turn.client.wakeups), 2),
    ("syscalls", |turn| turn.client.calls, 2),
];
const DEVICE: [Column; 3] = [
    ("bytes written per payload byte", |turn| Some(turn.device?.written), 2),
    ("bytes read", |turn| Some(turn.device?.read), 2),
    ("requests per message", |turn| Some(turn.device?.requests), 3),
];
const WAITS: [Column; 4] = [
    ("confirm p50", |turn| Some(turn.confirm?[0]), 0),
    ("p99", |turn| Some(turn.confirm?[1]), 0),
    ("to consumer p50", |turn| Some(turn.way?[0]), 0),
    ("p99", P99, 0),
];
const LATENCIES: [Column; 5] = [
    ("p50", |turn| Some(turn.way?[0]), 0),
    ("p99", P99, 0),
    ("p99.9", |turn| Some(turn.way?[2]), 0),
    ("pacer late p50", |turn| Some(turn.late?[0]), 0),
    ("p99", |turn| Some(turn.late?[1]), 0),
];
const IN_WRITES: [Column; 3] = [
    ("one write, µs", |turn| turn.sync_micros, 0),
    ("p50", |turn| Some(turn.way?[0] / turn.sync_micros?), 2),
    ("p99", |turn| Some(turn.way?[1] / turn.sync_micros?), 2),
];
const DEFERRED: [Column; 5] = [
    ("load, s", |turn| Some(turn.seconds), 2),
    ("work after it, s", |turn| Some(turn.deferred), 2),
    ("rate without that", IN_LOAD, 0),
    ("journal growth", |turn| Some(turn.upkeep?.journaled), 0),
    ("snapshots", |turn| turn.upkeep?.snapshots, 0),
];

pub(crate) fn number(value: Option<f64>, places: usize) -> String {
    let Some(value) = value else { return "-".to_owned() };
    let mut text = format!("{value:.places$}");
    let whole = text.find('.').unwrap_or(text.len());
    for at in (1..whole).rev().skip(2).step_by(3) {
        text.insert(at, ',');
    }
    text
}

fn spread(rounds: &Rounds) -> String {
    let (low, high) = rounds.quartiles();
    format!("{:.2} ({low:.2} to {high:.2})", rounds.median())
}

fn verdict(target: f64, met: bool) -> String {
    format!("{target:?}: {}", if met { "met" } else { "MISSED" })
}

/// A table whose columns line up in a terminal too; nothing if it has no lines.
fn table(title: &str, head: &[&str], lines: impl Iterator<Item = Line>) -> String {
    let mut lines: Vec<Line> = lines.collect();
    if lines.is_empty() {
        return String::new();
    }
    lines.insert(0, head.iter().map(ToString::to_string).collect());
    let width = |at: usize| lines.iter().map(|line| line[at].chars().count()).fold(3, usize::max);
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    lines.insert(1, widths.iter().map(|width| "-".repeat(*width)).collect());
    let mut text = format!("\n### {title}\n\n");
    for line in lines {
        text.extend(line.iter().zip(&widths).map(|(cell, width)| format!("| {cell:width$} ")));
        text += "|\n";
    }
    text
}

/// A table with the lines that `cells` gives for each part, behind the part's name.
fn by_part(
    parts: &[&Part],
    title: &str,
    head: &[&str],
    cells: impl Fn(&Part) -> Vec<Line>,
) -> String {
    let lines = parts.iter().flat_map(|part| {
        let name = [part.row.id, part.clients.name()].map(String::from);
        cells(part).into_iter().map(move |cells| [&name[..], &cells].concat())
    });
    table(title, &[&["row", "clients"], head].concat(), lines)
}

fn builds(part: &Part) -> impl Iterator<Item = &Series> {
    part.series.iter().filter(|series| !series.peer)
}

fn rates(part: &Part) -> Vec<Line> {
    vec![part.series.iter().map(|series| number(median(series, RATE), 0)).collect()]
}

fn to_fastest(part: &Part) -> Vec<Line> {
    let line = |build| {
        let peer = fastest_peer(&part.series)?;
        let (ratio, target) =
            (ratios(build, peer, RATE)?, part.row.target(part.clients, part.nodes));
        let verdict =
            target.map_or("-".to_owned(), |least| verdict(least, ratio.median() >= least));
        // Another peer may be the fastest by this measure.
        let in_load =
            part.series.iter().filter(|of| of.peer).filter_map(|peer| ratios(build, peer, IN_LOAD));
        let in_load = number(in_load.map(|rounds| rounds.median()).reduce(f64::min), 2);
        Some(vec![build.system.clone(), peer.system.clone(), spread(&ratio), verdict, in_load])
    };
    builds(part).filter_map(line).collect()
}

fn to_valkey(part: &Part) -> Vec<Line> {
    let line = |build| {
        let peer = part.series.iter().find(|of| ["valkey", "redis"].contains(&&*of.system))?;
        let ratio = ratios(build, peer, |turn| Some(turn.server.processor))?;
        let verdict = verdict(PROCESSOR_TARGET, ratio.median() <= PROCESSOR_TARGET);
        Some(vec![build.system.clone(), spread(&ratio), verdict])
    };
    builds(part).filter(|_| part.row.kind == Kind::Flow).filter_map(line).collect()
}

fn to_first(part: &Part) -> Vec<Line> {
    let line = |build| {
        let ratio = ratios(build, builds(part).next()?, RATE)?;
        Some(vec![build.system.clone(), spread(&ratio)])
    };
    builds(part).skip(1).filter_map(line).collect()
}

fn to_promptest(part: &Part) -> Vec<Line> {
    let line = |build| {
        let peer = promptest_peer(&part.series)?;
        let ratio = ratios(build, peer, P99)?;
        let verdict = verdict(1.0, keeps_up(build) && ratio.median() <= 1.0);
        Some(vec![build.system.clone(), peer.system.clone(), spread(&ratio), verdict])
    };
    builds(part).filter_map(line).collect()
}

/// A table with a line for each system of each part. It has figures for those that are `shown`.
fn by_system(
    parts: &[&Part],
    title: &str,
    columns: &[Column],
    shown: fn(&Series) -> bool,
) -> String {
    let line = |series: &Series| {
        let cell = |&(_, measure, places): &Column| {
            number(median(series, measure).filter(|_| shown(series)), places)
        };
        [series.system.clone()].into_iter().chain(columns.iter().map(cell)).collect()
    };
    let head: Vec<_> =
        ["system"].into_iter().chain(columns.iter().map(|column| column.0)).collect();
    by_part(parts, title, &head, |part| part.series.iter().map(line).collect())
}

/// What the medians do not tell.
fn remarks(part: &Part, rounds: usize) -> Vec<Line> {
    let mut lines = Vec::new();
    for Series { system, turns, .. } in &part.series {
        let mut remark = |text: &str, applies: &dyn Fn(&Turn) -> bool| {
            let count = turns.iter().filter(|turn| applies(turn)).count();
            if count > 0 {
                lines.push(vec![
                    system.clone(),
                    format!("{count} of {}", turns.len()),
                    text.to_owned(),
                ]);
            }
        };
        remark("CANNOT KEEP THE RATE", &|turn| turn.behind);
        remark("did not come to rest", &|turn| turn.restless);
        remark("other servers worked meanwhile", &|turn| turn.others > OTHERS);
        remark("too slow for further rounds", &|_| turns.len() < rounds);
        if part.row.unread > 0 {
            remark("wrote no snapshot", &|turn| {
                turn.upkeep.is_some_and(|it| it.snapshots == Some(0.0))
            });
        }
    }
    lines
}

fn list(title: &str, items: &[String]) -> String {
    let items: String = items.iter().map(|item| format!("- {item}\n")).collect();
    if items.is_empty() { items } else { format!("\n### {title}\n\n{items}") }
}

fn setting(Results { machine, nodes, rounds, length, keep_queues, .. }: &Results) -> String {
    let queues = if *keep_queues { "the same" } else { "new" };
    format!(
        "{} × {}, {} GiB, Linux {}, load {:.2}.\n{}\n\
         Nodes of each system: {nodes}. Rounds: {rounds}, with turns of {length:?} on {queues} queues. Figures are medians, with quartiles in brackets.\n",
        machine.processors,
        machine.processor,
        machine.memory_bytes >> 30,
        machine.kernel,
        machine.load_before,
        machine.disk(),
    )
}

pub(crate) fn markdown(results: &Results) -> String {
    let Results { systems, parts, nodes, .. } = results;
    let names: Vec<&str> = systems.iter().map(|about| &*about.name).collect();
    let proofs = systems.iter().map(|about| {
        let syncs = about.syncs.as_ref().map_or("NOT PROVED".to_owned(), ToString::to_string);
        vec![about.name.clone(), about.version.clone(), nodes.to_string(), syncs]
    });
    let lacks = systems
        .iter()
        .filter_map(|about| Some(format!("{}: {}", about.name, about.syncs.as_ref()?.lack()?)));
    let noise = parts.iter().filter_map(|part| {
        Some(format!("{}, {}: {}", part.row.id, part.clients.name(), part.noise.as_ref()?))
    });
    let noise: Vec<_> = results.machine.note.clone().into_iter().chain(noise).collect();
    let all: &Vec<_> = &parts.iter().collect();
    let (paced, parts): &(Vec<_>, Vec<_>) =
        &parts.iter().partition(|part| part.row.kind == Kind::Latency);
    [
        setting(results),
        table(
            "Systems",
            &["system", "version", "nodes", &format!("syncs in {PUBLISHES} publishes")],
            proofs,
        ),
        list("Measured although it syncs too little", &lacks.collect::<Vec<_>>()),
        by_part(parts, "Messages a second", &names, rates),
        by_part(
            parts,
            "Rate over the fastest peer's",
            &["build", "peer", "ratio", "at least", "load alone"],
            to_fastest,
        ),
        by_part(parts, "Rate over the first build's", &["build", "ratio"], to_first),
        by_part(
            parts,
            "Server's processor time over Valkey's, or else Redis's",
            &["build", "ratio", "at most"],
            to_valkey,
        ),
        by_system(paced, "From due time to delivery at a fixed rate, in µs", &LATENCIES, keeps_up),
        by_system(paced, "The same, in times of one write and its sync", &IN_WRITES, keeps_up),
        by_part(
            paced,
            "p99 over the best peer's",
            &["build", "peer", "ratio", "at most"],
            to_promptest,
        ),
        by_part(all, "Remarks", &["system", "turns", "remark"], |part| {
            remarks(part, results.rounds)
        }),
        by_system(all, "Costs of a message", &COSTS, |_| true),
        by_system(all, "Work of the devices of all nodes", &DEVICE, |_| true),
        by_system(all, "Deferred work of a turn", &DEFERRED, |_| true),
        by_system(all, "Waits in µs", &WAITS, keeps_up),
        list("The machine was not quiet", &noise),
        list("Left out", &results.missing),
        list("Failed", &results.failures),
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::tests::series;
    use crate::results::Traffic;
    use crate::rows::{Clients, ROWS};

    #[test]
    fn thousands_are_set_apart() {
        assert_eq!(number(Some(999.4), 0), "999");
        assert_eq!(number(Some(999.6), 0), "1,000");
        assert_eq!(number(Some(123_456_789.0), 1), "123,456,789.0");
        assert_eq!(number(None, 0), "-");
    }

    #[test]
    fn columns_line_up() {
        let text = table("T", &["a"], [vec!["1 µs".to_owned()]].into_iter());
        assert_eq!(text, "\n### T\n\n| a    |\n| ---- |\n| 1 µs |\n");
        assert_eq!(table("T", &["a"], [].into_iter()), "");
    }

    #[test]
    fn a_build_is_held_to_the_targets_of_its_row() {
        let row = ROWS.into_iter().find(|row| row.id == "flow-16").unwrap();
        let series = vec![series("new", false, &[8.]), series("redis", true, &[10.])];
        let part = Part { row, clients: Clients::Shared, nodes: 1, series, noise: None };
        assert_eq!(
            to_fastest(&part),
            [["new", "redis", "0.80 (0.80 to 0.80)", "1.4: MISSED", "0.80"]]
        );
        assert_eq!(to_valkey(&part), [["new", "1.25 (1.25 to 1.25)", "1.5: met"]]);
        assert_eq!(to_fastest(&Part { clients: Clients::Each, ..part })[0][3], "1.1: MISSED");
    }

    #[test]
    fn a_turn_is_told_in_the_devices_work_and_in_times_of_a_write() {
        let before = Traffic { requests: 5.0, read: 1.0, written: 100.0 };
        let now = Traffic { requests: 25.0, read: 513.0, written: 25_700.0 };
        let turn = Turn {
            device: Some(now.cost(before, 10, 10_240)),
            sync_micros: Some(1_200.0),
            way: Some([1_800.0, 6_000.0, 9_000.0]),
            ..Turn::default()
        };
        assert_eq!(DEVICE.map(|column| column.1(&turn)), [2.5, 0.05, 2.0].map(Some));
        assert_eq!(IN_WRITES.map(|column| column.1(&turn)), [1_200.0, 1.5, 5.0].map(Some));
    }

    #[test]
    fn a_run_that_was_saved_without_the_disks_figures_is_read() {
        let cost = r#"{"processor":1,"switches":1,"wakeups":1,"written":1}"#;
        let saved = format!(
            r#"{{"machine":{{"processor":"p","processors":2,"memory_bytes":1,"kernel":"6","file_system":"ext4",
            "mount_options":"rw","device":"/dev/a","load_before":0}},"nodes":1,"rounds":1,"length":{{"secs":5,"nanos":0}},
            "keep_queues":false,"systems":[{{"name":"old","version":"1"}}],"missing":[],"failures":[],
            "parts":[{{"row":"batches","clients":"Each","nodes":1,"series":[{{"system":"old","peer":false,"turns":[
            {{"rate":4321,"rate_in_load":1,"seconds":5,"deferred":0,"restless":false,"others":0,"server":{cost},"client":{cost},
            "behind":false}}]}}]}}]}}"#
        );
        let text = markdown(&serde_json::from_str(&saved).unwrap());
        assert!(text.contains("ext4 (journal not known)") && text.contains("4,321"), "{text}");
    }

    #[test]
    fn a_cluster_has_targets_in_four_rows() {
        let verdicts = ROWS.map(|row| {
            let series = vec![series("new", false, &[14.]), series("nats", true, &[10.])];
            let part = Part { row, clients: Clients::Shared, nodes: 3, series, noise: None };
            to_fastest(&part).remove(0).remove(3)
        });
        assert_eq!(verdicts[..4], ["1.5: MISSED"; 4]);
        assert_eq!(verdicts[4..], ["-"; 17]);
    }
}

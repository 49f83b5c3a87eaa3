//! The results as Markdown. Pure.

use crate::judge::{Measure, RATE, fastest_peer, median, ratios};
use crate::prove::PUBLISHES;
use crate::results::{Part, Results, Series};
use crate::rows::{Kind, PROCESSOR_TARGET};
use crate::stats::Rounds;

type Line = Vec<String>;

/// Heading, measure and decimal places.
const COSTS: [(&str, Measure, usize); 8] = [
    ("server", |turn| turn.server, 1),
    ("client", |turn| turn.client, 1),
    ("switches", |turn| turn.switches, 2),
    ("bytes written", |turn| turn.written, 0),
    ("confirm p50", |turn| turn.confirm[0], 0),
    ("p99", |turn| turn.confirm[1], 0),
    ("to consumer p50", |turn| turn.way[0], 0),
    ("p99", |turn| turn.way[1], 0),
];

fn number(value: Option<f64>, places: usize) -> String {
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
fn by_part(parts: &[Part], title: &str, head: &[&str], cells: fn(&Part) -> Vec<Line>) -> String {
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
        Some(vec![build.system.clone(), peer.system.clone(), spread(&ratio), verdict])
    };
    builds(part).filter_map(line).collect()
}

fn to_valkey(part: &Part) -> Vec<Line> {
    let line = |build| {
        let peer = part.series.iter().find(|of| ["valkey", "redis"].contains(&&*of.system))?;
        let ratio = ratios(build, peer, |turn| turn.server)?;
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

fn costs(part: &Part) -> Vec<Line> {
    let line = |series| {
        let cells = COSTS.map(|(_, measure, places)| number(median(series, measure), places));
        [series.system.clone()].into_iter().chain(cells).collect()
    };
    part.series.iter().map(line).collect()
}

fn list(title: &str, items: &[String]) -> String {
    let items: String = items.iter().map(|item| format!("- {item}\n")).collect();
    if items.is_empty() { items } else { format!("\n### {title}\n\n{items}") }
}

fn setting(Results { machine, nodes, rounds, length, .. }: &Results) -> String {
    format!(
        "{} × {}, {} GiB, Linux {}, {} ({}) on {}, load {:.2}.\n\
         Nodes of each system: {nodes}. Rounds: {rounds}, with turns of {length:?}. Figures are medians, with quartiles in brackets.\n",
        machine.processors,
        machine.processor,
        machine.memory_bytes >> 30,
        machine.kernel,
        machine.file_system,
        machine.mount_options,
        machine.device,
        machine.load_before,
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
    let cost_head = [&["system"][..], &COSTS.map(|(head, ..)| head)].concat();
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
            &["build", "peer", "ratio", "at least"],
            to_fastest,
        ),
        by_part(parts, "Rate over the first build's", &["build", "ratio"], to_first),
        by_part(
            parts,
            "Server's processor time over Valkey's, or else Redis's",
            &["build", "ratio", "at most"],
            to_valkey,
        ),
        by_part(parts, "Costs a message, and waits (times in µs)", &cost_head, costs),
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
        assert_eq!(to_fastest(&part), [["new", "redis", "0.80 (0.80 to 0.80)", "1.3: MISSED"]]);
        assert_eq!(to_valkey(&part), [["new", "1.25 (1.25 to 1.25)", "1.5: met"]]);
        assert_eq!(to_fastest(&Part { clients: Clients::Each, ..part })[0][3], "1.0: MISSED");
    }

    #[test]
    fn a_cluster_has_targets_in_four_rows() {
        let verdicts = ROWS.map(|row| {
            let series = vec![series("new", false, &[14.]), series("nats", true, &[10.])];
            let part = Part { row, clients: Clients::Shared, nodes: 3, series, noise: None };
            to_fastest(&part).remove(0).remove(3)
        });
        assert_eq!(verdicts[..4], ["1.5: MISSED"; 4]);
        assert_eq!(verdicts[4..], ["-"; 8]);
    }
}

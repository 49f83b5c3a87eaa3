//! The results as SVG: in each row, the last build beside the best peer. Pure.

use crate::judge::{P99, RATE, fastest_peer, keeps_up, median, promptest_peer, ratios};
use crate::machine::Machine;
use crate::results::{Part, Results, Series};
use crate::rows::{Clients, Kind, ROWS};
use crate::table::number;

const MARGIN: usize = 16;
const ROW_HEIGHT: usize = 38;
/// The longer bar of a pair.
const BAR: f64 = 120.0;
const CLIENTS: [(Clients, &str); 2] =
    [(Clients::Shared, "one shared client"), (Clients::Each, "a client each")];
/// The widths of the rows' titles, and of a column.
const TITLES: usize = 270;
const COLUMN: usize = 295;
/// It has its own background, because a page's theme need not be the browser's.
const STYLE: &str = "svg{fill:#1f2328}.page{fill:#fff}.head{font-weight:bold}.small{font-size:11px}\
    .ours{fill:#0969da}.peer{fill:#656d76}.slower{fill:#bc4c00}\
    @media(prefers-color-scheme:dark){svg{fill:#f0f6fc}.page{fill:#0d1117}\
    .ours{fill:#4493f8}.peer{fill:#9198a1}.slower{fill:#f0883e}}";

fn text(x: usize, y: usize, class: &str, words: &str) -> String {
    let words = words.replace('&', "&amp;").replace('<', "&lt;");
    format!("<text x='{x}' y='{y}' class='{class}'>{words}</text>\n")
}

fn name(series: &Series) -> &str {
    match &*series.system {
        _ if !series.peer => "Plimsoll",
        "valkey" => "Valkey",
        "postgres" => "PostgreSQL",
        "rabbitmq" => "RabbitMQ",
        "nats" => "NATS",
        other => other,
    }
}

/// Their ratio and two bars.
fn pair(part: &Part, x: usize, y: usize) -> String {
    let is_latency = part.row.kind == Kind::Latency;
    let (measure, peer) = if is_latency {
        (P99, promptest_peer(&part.series))
    } else {
        (RATE, fastest_peer(&part.series))
    };
    let ours = part.series.iter().rfind(|series| !series.peer);
    let value = |series: &Series| median(series, measure).filter(|_| keeps_up(series));
    let ratio = ours.filter(|ours| keeps_up(ours)).and_then(|ours| ratios(ours, peer?, measure));
    let ratio = ratio.map(|rounds| rounds.median());
    let is_slower =
        ratio.map_or(peer.is_some(), |ratio| if is_latency { ratio > 1.0 } else { ratio < 1.0 });
    let class = if is_slower { "slower" } else { "ours" };
    let mut svg = ratio.map_or_else(String::new, |ratio| {
        text(x, y, &format!("head {class}"), &format!("{ratio:.2}×"))
    });
    let most = ours.into_iter().chain(peer).filter_map(value).fold(1.0, f64::max);
    for (series, class, top) in [(ours, class, y - 17), (peer, "peer", y - 4)] {
        let Some(series) = series else {
            if class == "peer" && part.series.iter().any(|of| of.peer && !of.turns.is_empty()) {
                svg += &text(x + 55, top + 10, "small", "no peer keeps the rate");
            }
            continue;
        };
        let figure = match value(series) {
            Some(micros) if is_latency => format!("{:.1} ms", micros / 1e3),
            Some(rate) => number(Some(rate), 0),
            None if series.turns.is_empty() => "failed".to_owned(),
            None => "cannot keep the rate".to_owned(),
        };
        let (left, width) = (x + 50, (BAR * value(series).unwrap_or(0.0) / most).ceil() as usize);
        svg +=
            &format!("<rect x='{left}' y='{top}' width='{width}' height='11' class='{class}'/>\n");
        svg += &text(left + width + 5, top + 10, "small", &format!("{} {figure}", name(series)));
    }
    svg
}

/// The parts that are drawn one below the other.
struct Column<'a> {
    head: Vec<String>,
    parts: Vec<&'a Part>,
}

/// What makes the disks of two runs the same.
fn disk(machine: &Machine) -> (&str, Option<bool>, Option<&String>) {
    (&machine.file_system, machine.journal, machine.model.as_ref().map(|model| &model.limits))
}

/// The last run on each disk, in the order in which the disks first appear.
fn disks(runs: &[Results]) -> Vec<&Machine> {
    let mut disks: Vec<&Machine> = Vec::new();
    for Results { machine, .. } in runs {
        match disks.iter_mut().find(|known| disk(known) == disk(machine)) {
            Some(known) => *known = machine,
            None => disks.push(machine),
        }
    }
    disks
}

fn disk_name(machine: &Machine) -> &'static str {
    if machine.model.is_some() { "a model of a cloud volume" } else { "the machine's own disk" }
}

/// The tables of rates or of latencies, each with the end of its title. One disk has one table, with a column for each way to use
/// clients. Several disks have a column each, in a table for each way.
fn tables(runs: &[Results], is_latency: bool) -> Vec<(String, Vec<Column<'_>>)> {
    let column = |machine: &Machine, clients, head| {
        let runs = runs.iter().filter(|run| disk(&run.machine) == disk(machine));
        let is_wanted = |part: &&Part| {
            part.clients == clients && (part.row.kind == Kind::Latency) == is_latency
        };
        Column { head, parts: runs.flat_map(|run| &run.parts).filter(is_wanted).collect() }
    };
    let disks = disks(runs);
    if let [machine] = disks[..] {
        let columns =
            CLIENTS.map(|(clients, name)| column(machine, clients, vec![name.to_owned()]));
        let measured = columns.into_iter().filter(|column| !column.parts.is_empty());
        return vec![(String::new(), measured.collect())];
    }
    let table = |(clients, name)| {
        let columns = disks.iter().map(|machine| {
            let head = vec![disk_name(machine).to_owned(), machine.file_system_and_sync()];
            column(machine, clients, head)
        });
        (format!(", with {name}"), columns.collect())
    };
    CLIENTS.map(table).into()
}

/// A row that is in several runs on one disk is drawn from the last of them.
pub(crate) fn svg(runs: &[Results]) -> String {
    let (mut body, mut y) = (String::new(), 28);
    for (is_latency, title, better) in [
        (false, "Durable messages a second, beside the fastest peer", "longer"),
        (true, "From publish to delivery at p99, beside the best peer", "shorter"),
    ] {
        for (end, columns) in tables(runs, is_latency) {
            let parts = || columns.iter().flat_map(|column| &column.parts);
            let columns = || columns.iter().zip((TITLES..).step_by(COLUMN));
            let rows = ROWS.iter().filter(|row| parts().any(|part| part.row.id == row.id));
            for (at, row) in rows.enumerate() {
                if at == 0 {
                    body += &text(MARGIN, y, "head", &format!("{title}{end} ({better} is better)"));
                    let mut bottom = y;
                    for (column, x) in columns() {
                        for (line, top) in column.head.iter().zip((y + 24..).step_by(MARGIN)) {
                            body += &text(x, top, "peer", line);
                            bottom = top;
                        }
                    }
                    y = bottom + 30;
                }
                body += &text(MARGIN, y, "", row.title);
                for (column, x) in columns() {
                    let part = column.parts.iter().rfind(|part| part.row.id == row.id);
                    body.extend(part.map(|part| pair(part, x, y)));
                }
                y += ROW_HEIGHT;
            }
        }
    }
    let mut notes = vec!["Orange: Plimsoll is slower. Each pair has its own scale. Ratios are taken within a round. Messages have 1 KiB unless stated.".to_owned()];
    notes.extend(runs.iter().map(|Results { machine, nodes, rounds, length, parts, .. }| {
        let all = parts.first().into_iter().flat_map(|part| &part.series);
        let peers: Vec<_> = all.filter(|series| series.peer).map(name).collect();
        let (peers, processors) = (peers.join(", "), machine.processors);
        format!("Peers: {peers}. Nodes: {nodes}. Medians of {rounds} rounds of {length:?}, on {processors} CPUs shared by clients and servers.")
    }));
    notes.dedup();
    let disks = disks(runs);
    notes.extend(disks.iter().map(|machine| {
        let limits = machine.model.as_ref().map(|model| format!(" with {}", model.limits));
        let (name, limits) = (disk_name(machine), limits.unwrap_or_default());
        format!("On {name}{limits}: {}.", machine.file_system_and_sync())
    }));
    let width = TITLES + COLUMN * disks.len().max(CLIENTS.len());
    for note in notes {
        body += &text(MARGIN, y, "small peer", &note);
        y += MARGIN;
    }
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {width} {y}' font-family='sans-serif' font-size='13' role='img'>\n\
         <title>Plimsoll beside other durable brokers</title>\n<style>{STYLE}</style>\n\
         <rect width='{width}' height='{y}' rx='8' class='page'/>\n{body}</svg>\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::tests::series;
    use crate::machine::Model;

    /// A run of one row, in which a peer makes 10 a second.
    fn run(is_model: bool, rate: f64) -> Results {
        let model = is_model.then(|| Model { limits: "1 ms".into(), measured: String::new() });
        let series = vec![series("new", false, &[rate]), series("valkey", true, &[10.])];
        Results {
            machine: Machine {
                file_system: "ext4".into(),
                journal: Some(is_model),
                sync_micros: Some(rate * 100.0),
                model,
                ..Machine::default()
            },
            nodes: 1,
            rounds: 1,
            length: std::time::Duration::ZERO,
            keep_queues: false,
            systems: Vec::new(),
            parts: vec![Part {
                row: ROWS[0],
                clients: Clients::Each,
                nodes: 1,
                series,
                noise: None,
            }],
            missing: Vec::new(),
            failures: Vec::new(),
        }
    }

    #[test]
    fn two_disks_stand_side_by_side_and_the_last_run_on_each_counts() {
        let drawn = svg(&[run(false, 30.), run(true, 20.), run(false, 5.)]);
        for line in [
            "x='270' y='52' class='peer'>the machine's own disk<",
            "x='270' y='68' class='peer'>ext4 without a journal, 0.50 ms a sync<",
            "x='270' y='98' class='head slower'>0.50×",
            "x='565' y='52' class='peer'>a model of a cloud volume<",
            "x='565' y='98' class='head ours'>2.00×",
        ] {
            assert!(drawn.contains(line), "{line} in {drawn}");
        }
        assert!(!drawn.contains("3.00×") && !drawn.contains("shared client"), "{drawn}");
    }

    #[test]
    fn a_model_alone_is_called_a_model() {
        let drawn = svg(&[run(true, 20.)]);
        assert!(drawn.contains("'>a client each<"), "{drawn}");
        let note = "On a model of a cloud volume with 1 ms: ext4 with a journal, 2.00 ms a sync.";
        assert!(drawn.contains(note), "{drawn}");
    }

    #[test]
    fn a_saved_row_is_drawn_even_if_it_was_lost() {
        let drawn = |rates: &[f64]| {
            let series = vec![series("new", false, rates), series("valkey", true, &[10.])];
            let part = Part { row: ROWS[0], clients: Clients::Each, nodes: 1, series, noise: None };
            pair(&serde_json::from_str(&serde_json::to_string(&part).unwrap()).unwrap(), 0, 20)
        };
        assert!(drawn(&[20.]).contains("ours'>2.00×"));
        assert!(drawn(&[5.]).contains("slower'>0.50×"));
        assert!(drawn(&[]).contains("Plimsoll failed"));
    }
}

//! The results as SVG: in each row, the last build beside the best peer. Pure.

use crate::judge::{P99, RATE, fastest_peer, keeps_up, median, promptest_peer, ratios};
use crate::results::{Part, Results, Series};
use crate::rows::{Clients, Kind, ROWS};
use crate::table::number;

const WIDTH: usize = 860;
const MARGIN: usize = 16;
const ROW_HEIGHT: usize = 38;
/// The longer bar of a pair.
const BAR: f64 = 120.0;
const COLUMNS: [(Clients, &str); 2] =
    [(Clients::Shared, "one shared client"), (Clients::Each, "a client each")];
/// Where the columns begin.
const EDGES: [usize; 2] = [270, 565];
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

/// A row that is in several runs is drawn from the last of them.
pub(crate) fn svg(runs: &[Results]) -> String {
    let parts = || runs.iter().flat_map(|run| &run.parts);
    let (mut body, mut y) = (String::new(), 28);
    for (is_latency, title) in [
        (false, "Durable messages a second, beside the fastest peer (longer is better)"),
        (true, "From publish to delivery at p99, beside the best peer (shorter is better)"),
    ] {
        let rows = ROWS.iter().filter(|row| (row.kind == Kind::Latency) == is_latency);
        let is_measured = |clients| {
            parts().any(|of| of.clients == clients && (of.row.kind == Kind::Latency) == is_latency)
        };
        let columns = COLUMNS.into_iter().filter(|(clients, _)| is_measured(*clients)).zip(EDGES);
        for (at, row) in rows.filter(|row| parts().any(|part| part.row.id == row.id)).enumerate() {
            if at == 0 {
                body += &text(MARGIN, y, "head", title);
                body.extend(columns.clone().map(|((_, head), x)| text(x, y + 24, "peer", head)));
                y += 54;
            }
            body += &text(MARGIN, y, "", row.title);
            for ((clients, _), x) in columns.clone() {
                let part = parts().rfind(|part| part.row.id == row.id && part.clients == clients);
                body.extend(part.map(|part| pair(part, x, y)));
            }
            y += ROW_HEIGHT;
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
    for note in notes {
        body += &text(MARGIN, y, "small peer", &note);
        y += MARGIN;
    }
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDTH} {y}' font-family='sans-serif' font-size='13' role='img'>\n\
         <title>Plimsoll beside other durable brokers</title>\n<style>{STYLE}</style>\n\
         <rect width='{WIDTH}' height='{y}' rx='8' class='page'/>\n{body}</svg>\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::tests::series;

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

//! Charts of ten minutes. The server draws an SVG, and the script replaces it with one that moves.

use crate::format::{joined, rate};
use crate::view::{Extent, View};
use maud::{Markup, html};
use std::fmt::Write;

const SPAN_MS: u64 = 600_000;
/// A refresh has the points of this time. That covers a few refreshes that came late.
const NEWEST_MS: u64 = 10_000;

/// A line: its class in the style sheet, its label, and its values.
pub(crate) type Series<'a> = (&'static str, &'static str, &'a [f64]);

/// The path of a history, with as many points as this view needs.
pub(crate) fn path(view: &View, history: &str) -> String {
    match view.extent {
        Extent::Live => format!("{history}?after={}", view.now_ms.saturating_sub(NEWEST_MS)),
        Extent::Page | Extent::CatchUp => history.to_owned(),
    }
}

/// A chart with its points. A refresh has only the points. `unit` follows each number.
pub(crate) fn render(
    view: &View,
    at_ms: &[u64],
    title: &str,
    unit: &str,
    series: &[Series<'_>],
) -> Markup {
    let id = format!("chart-{}", series.first().map_or("", |(class, ..)| class));
    let mut points = format!("[[{}]", joined(at_ms));
    for (.., values) in series {
        let values: Vec<_> =
            values.iter().map(|value| ((value * 100.0).round() / 100.0).to_string()).collect();
        let _ = write!(points, ",[{}]", values.join(","));
    }
    points.push(']');
    let last = |values: &[f64]| match values.last() {
        Some(value) => format!("{}{unit}", rate(*value).trim_end_matches(".0")),
        None => "–".to_owned(),
    };
    html! {
        figure.card.chart id=(id) data-points=(points) data-now=(view.now_ms) data-unit=(unit) {
            @if view.is_page() {
                figcaption { h2 { (title) " " span.quiet { "last 10 minutes" } } }
                div.plot { (drawing(view, at_ms, unit, series)) }
                ul.legend {
                    @for (class, label, values) in series { li class=(class) { (label) " " b { (last(values)) } } }
                }
            }
        }
    }
}

fn drawing(view: &View, at_ms: &[u64], unit: &str, series: &[Series<'_>]) -> Markup {
    let values = series.iter().flat_map(|(.., values)| *values);
    let top = values.copied().fold(1.0, f64::max).ceil();
    let begin = view.now_ms.saturating_sub(SPAN_MS);
    let line = |values: &[f64]| {
        let mut points = String::new();
        for (at, value) in at_ms.iter().zip(values) {
            let x = at.saturating_sub(begin) / 1000;
            let y = 99.0 - 98.0 * value / top;
            let _ = write!(points, "{x},{y:.1} ");
        }
        points
    };
    html! {
        div.scale { span { (rate(top).trim_end_matches(".0")) (unit) } }
        svg viewBox="0 0 600 100" preserveAspectRatio="none" role="img"
            aria-label="A chart. Its latest numbers follow." {
            @for (class, _, values) in series { polyline class=(class) points=(line(values)) {} }
        }
        div.scale { span { "10 minutes ago" } span { "now" } }
    }
}

//! Charts of ten minutes. The server draws an SVG, and the script replaces it with one that moves.

use crate::format::{count, rate};
use crate::json::Fields;
use crate::view::{Extent, View};
use maud::{Markup, html};
use serde_json::Value;
use std::fmt::Write;

const SPAN_MS: u64 = 600_000;
/// A refresh has the points of this time. That covers a few refreshes that came late.
const NEWEST_MS: u64 = 10_000;

/// A line: its field in the history, and its label.
pub(crate) type Series = (&'static str, &'static str);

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
    history: &Value,
    title: &str,
    unit: &str,
    series: &[Series],
) -> Markup {
    let id = format!("chart-{}", series.first().map_or("", |(field, _)| field));
    let mut points = format!("[{}", Value::from(history.list("at_ms")));
    for (field, _) in series {
        let values = history.list(field).iter().map(|value| value.as_f64().unwrap_or(0.0));
        let values: Vec<_> =
            values.map(|value| ((value * 100.0).round() / 100.0).to_string()).collect();
        let _ = write!(points, ",[{}]", values.join(","));
    }
    points.push(']');
    let last = |field: &str| match history.list(field).last() {
        Some(value) if unit.is_empty() => count(value.as_u64().unwrap_or(0)),
        Some(value) => format!("{}{unit}", rate(value.as_f64().unwrap_or(0.0))),
        None => "–".to_owned(),
    };
    html! {
        figure.card.chart id=(id) data-points=(points) data-now=(view.now_ms) data-unit=(unit) {
            @if view.is_page() {
                figcaption { h2 { (title) " " span.quiet { "last 10 minutes" } } }
                div.plot { (drawing(view, history, unit, series)) }
                ul.legend {
                    @for (field, label) in series { li class=(field) { (label) " " b { (last(field)) } } }
                }
            }
        }
    }
}

fn drawing(view: &View, history: &Value, unit: &str, series: &[Series]) -> Markup {
    let values = series.iter().flat_map(|(field, _)| history.list(field));
    let top = values.filter_map(Value::as_f64).fold(1.0, f64::max).ceil();
    let begin = view.now_ms.saturating_sub(SPAN_MS);
    let line = |field: &str| {
        let mut points = String::new();
        for (at, value) in history.list("at_ms").iter().zip(history.list(field)) {
            let x = at.as_u64().unwrap_or(0).saturating_sub(begin) / 1000;
            let y = 99.0 - 98.0 * value.as_f64().unwrap_or(0.0) / top;
            let _ = write!(points, "{x},{y:.1} ");
        }
        points
    };
    html! {
        div.scale { span { (rate(top).trim_end_matches(".0")) (unit) } }
        svg viewBox="0 0 600 100" preserveAspectRatio="none" role="img"
            aria-label="A chart. Its latest numbers follow." {
            @for (field, _) in series { polyline class=(field) points=(line(field)) {} }
        }
        div.scale { span { "10 minutes ago" } span { "now" } }
    }
}

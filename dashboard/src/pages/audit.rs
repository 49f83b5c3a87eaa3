//! What was done, newest first.

use super::parts::{exact_field, missing_nodes, queue_link, stacked};
use crate::client::Problem;
use crate::layout::Page;
use crate::params::url;
use crate::text::{line, start};
use crate::time::moment;
use crate::view::View;
use maud::html;
use plimsoll_broker_core::api::AuditPage;

pub(super) const TITLE: &str = "Audit";

/// A longer detail, such as all settings of a queue, is folded.
const DETAIL_SHOWN: usize = 90;
const ACTIONS: &str = "backup cancel cluster dead_trimmed declare delete demote limits pause pressure purge rates reconcile redrive \
                       replay restore resume run schedule shrink token";

pub(super) async fn render(view: &View) -> Result<Page, Problem> {
    let after = view.query.get("after");
    let filter = ["queue", "action"].map(|name| (name, view.query.get(name).trim()));
    let [(_, queue), (_, action)] = filter;
    let path = url(&url("/audit?order=newest&limit=100", &filter), &[("after", after)]);
    let (said, first): (AuditPage, _) = (view.client.get(&path).await?, url("/ui/audit", &filter));
    let rows = html! {
        @for entry in &said.entries {
            @let detail = &entry.detail;
            @let short = start(detail, DETAIL_SHOWN);
            tr {
                th scope="row" { (moment(entry.at_ms)) @if let Some(node) = entry.node { " " span.quiet.whole { "on node " (node) } } }
                td {
                    @if entry.action == "cluster" && view.sees_node() {
                        a href="/ui/cluster" { "cluster" }
                    } @else { (entry.action) }
                }
                td.name { @if let Some(queue) = &entry.queue { (queue_link(queue)) } }
                td data-label="by" {
                    @if let Some(name) = &entry.token_name { (line(name)) " " }
                    @if let Some(id) = &entry.token { code.quiet[entry.token_name.is_some()] { (id) } }
                }
                td.words {
                    @if short.len() < detail.len() {
                        details { summary { (line(short)) "…" } (line(detail)) }
                    } @else { (line(detail)) }
                }
            }
        }
    };
    let content = html! {
        h1 { (TITLE) }
        form.fields.paired action="/ui/audit" role="search" {
            label { "Queue" (exact_field("queue", queue, "all queues", None)) }
            label {
                "Action"
                select name="action" {
                    option value="" { "any" }
                    @for name in ACTIONS.split(' ') { option selected[name == action] { (name) } }
                }
            }
            button { "Show" }
        }
        section.card {
            (missing_nodes(&said.missing_nodes))
            @if said.entries.is_empty() {
                p.quiet { @if queue.is_empty() && action.is_empty() { "There are no entries." } @else { "No entry matches." } }
            } @else {
                (stacked("What was done, newest first", &["When", "Action", "Queue", "Token", "Detail"], &rows))
            }
            nav.pager aria-label="More entries" {
                @if !after.is_empty() { a href=(first) { "Newest" } }
                @if let Some(next) = said.next {
                    a rel="next" href=(url(&first, &[("after", &next.to_string())])) { "Older" }
                }
            }
        }
    };
    Ok(Page::new(TITLE, content))
}

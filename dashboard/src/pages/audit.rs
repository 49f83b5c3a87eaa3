//! What was done, newest first.

use super::parts::{queue_link, table};
use crate::client::Problem;
use crate::layout::Page;
use crate::params::url;
use crate::text::{line, start};
use crate::time::moment;
use crate::view::View;
use maud::html;
use plimsoll_broker::http::responses::AuditResponse;

pub(super) const TITLE: &str = "Audit";

/// A longer detail, such as all settings of a queue, is folded.
const DETAIL_SHOWN: usize = 90;

pub(super) async fn render(view: &View) -> Result<Page, Problem> {
    let after = view.query.get("after");
    let said: AuditResponse =
        view.client.get(&url("/audit?order=newest&limit=100", &[("after", after)])).await?;
    let rows = html! {
        @for entry in &said.entries {
            @let detail = &entry.detail;
            @let short = start(detail, DETAIL_SHOWN);
            tr {
                th scope="row" { (moment(entry.at_ms)) }
                td {
                    @if entry.action == "cluster" && view.sees_node() {
                        a href="/ui/cluster" { "cluster" }
                    } @else { (entry.action) }
                }
                td.name { @if let Some(queue) = &entry.queue { (queue_link(queue)) } }
                td { (entry.token.as_deref().unwrap_or("")) }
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
        section.card {
            @if said.entries.is_empty() {
                p.quiet { "There are no entries." }
            } @else {
                (table("What was done, newest first", &["When", "Action", "Queue", "Token", "Detail"], &rows))
            }
            nav.pager aria-label="More entries" {
                @if !after.is_empty() { a href="/ui/audit" { "Newest" } }
                @if let Some(next) = said.next {
                    a rel="next" href=(url("/ui/audit", &[("after", &next.to_string())])) { "Older" }
                }
            }
        }
    };
    Ok(Page::new(TITLE, content))
}

//! The broker's settings, each with its source.

use super::parts::table;
use crate::client::Problem;
use crate::json::{Fields, bare};
use crate::layout::Page;
use crate::text::line;
use crate::view::View;
use maud::html;
use serde_json::Value;

pub(super) const TITLE: &str = "Settings";

pub(super) async fn render(view: &View) -> Result<Page, Problem> {
    let said = view.client.get("/settings").await?;
    let (built_in, set): (Vec<&Value>, Vec<&Value>) =
        said.list("settings").iter().partition(|setting| setting.text("source") == "built-in");
    let card = |title: &str, settings: &[&Value]| {
        let rows = html! {
            @for setting in settings {
                tr {
                    th scope="row" { code { (line(setting.text("name"))) } }
                    td.words {
                        @if setting["value"].is_null() { span.quiet { "none" } } @else { (line(&bare(&setting["value"]))) }
                    }
                    td.name { (line(setting.text("source"))) }
                }
            }
        };
        html! {
            @if !settings.is_empty() {
                section.card { h2 { (title) } (table(title, &["Name", "Value", "Source"], &rows)) }
            }
        }
    };
    let content = html! {
        h1 { (TITLE) }
        (card("Set for this broker", &set))
        (card("Built in", &built_in))
    };
    Ok(Page::new(TITLE, content))
}

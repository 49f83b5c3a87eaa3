//! The pages. Each asks the API, and returns its content.

mod amqp;
mod audit;
mod cluster;
mod controls;
mod dead;
mod diagnosis;
mod groups;
mod job;
mod job_list;
mod jobs;
pub(crate) mod login;
mod message;
mod overview;
pub(crate) mod parts;
mod queue;
mod queue_tables;
mod queues;
mod schedules;
pub(crate) mod search;
mod settings;
mod states;
mod tenants;
mod throttles;
pub(crate) mod tokens;
mod topic;
mod workers;

use crate::client::Problem;
use crate::format::counted;
use crate::health::Health;
use crate::layout::Page;
use crate::params::queue_page;
use crate::text::sentence;
use crate::view::View;
use http::StatusCode;
use maud::html;
use plimsoll_broker_core::api::Moved;

/// A path that has only the banner. Pages without an address of their own refresh from it.
const BANNER: &str = "/ui/banner";

pub(crate) async fn render(view: &View, health: &Health) -> Result<Page, Problem> {
    match view.path.as_str() {
        "/ui/" => overview::render(view, health).await,
        "/ui/queues" => queues::render(view).await,
        "/ui/queue" => queue::render(view).await,
        "/ui/jobs" => job_list::render(view).await,
        "/ui/job" => job::render(view).await,
        "/ui/workers" => workers::render(view).await,
        "/ui/schedules" => schedules::render(view).await,
        "/ui/schedule" => schedules::one(view).await,
        "/ui/amqp" => amqp::render(view).await,
        "/ui/tenants" => tenants::render(view).await,
        "/ui/throttles" => throttles::render(view).await,
        "/ui/cluster" => cluster::render(view).await,
        // These stand still while somebody reads them. Only their banner is refreshed.
        "/ui/message" if !view.is_page() => Ok(Page::new(message::TITLE, html! {})),
        "/ui/search" if !view.is_page() => Ok(Page::new(search::TITLE, html! {})),
        "/ui/audit" if !view.is_page() => Ok(Page::new(audit::TITLE, html! {})),
        "/ui/tokens" if !view.is_page() => Ok(Page::new(tokens::TITLE, html! {})),
        "/ui/settings" if !view.is_page() => Ok(Page::new(settings::TITLE, html! {})),
        "/ui/message" => message::render(view).await,
        "/ui/search" => search::render(view).await,
        "/ui/audit" => audit::render(view).await,
        "/ui/tokens" => tokens::render(view).await,
        "/ui/settings" => settings::render(view).await,
        BANNER => Ok(Page::new("", html! { p { a href="/ui/" { "Go to the overview" } } })),
        _ => Err(Problem::no_page()),
    }
}

pub(crate) fn partly_redriven(queue: &str, moved: &Moved) -> Page {
    const TITLE: &str = "Not all messages were redriven";
    let content = html! {
        h1 { (TITLE) }
        section #partly.banner.soft {
            p { "Redrove " (counted(moved.redriven, "message")) "." }
            @for stay in &moved.stay {
                p { strong { (counted(stay.messages, "message")) @if stay.messages == 1 { " stays. " } @else { " stay. " } } (sentence(&stay.why)) }
            }
            @if moved.more { p { "The request ran out of time. Redrive again to move the others." } }
        }
        p { a href=(queue_page(queue)) { "Back to the queue" } }
    };
    Page { home: Some(BANNER), ..Page::new(TITLE, content) }
}

pub(crate) fn problem(view: &View, problem: &Problem, is_post: bool) -> Page {
    let title = match problem.status {
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::FORBIDDEN => "Not allowed",
        status if is_post && status.is_client_error() => "Nothing was done",
        _ if is_post => "The action may have failed",
        _ => "This page cannot be shown",
    };
    let queue = if view.path == "/ui/queue" { "" } else { view.query.get("name") };
    let content = html! {
        h1 { (title) }
        section.card {
            p #problem { (sentence(&problem.message)) }
            @if is_post { p.quiet { "Use the browser's Back button to return to what you typed." } }
            p {
                @if view.path.starts_with("/ui/cluster/") {
                    a href="/ui/cluster" { "Back to the cluster" }
                } @else if queue.is_empty() {
                    a href="/ui/" { "Go to the overview" }
                } @else {
                    a href=(queue_page(queue)) { "Back to the queue" }
                }
            }
        }
    };
    Page { home: Some(BANNER), ..Page::new(title, content) }
}

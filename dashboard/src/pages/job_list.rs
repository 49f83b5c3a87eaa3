//! The figures of all job names: which job is slow, and which fails.

use super::jobs;
use super::parts::{missing_nodes, pager, queue_link, shown, stacked, worker_link};
use crate::chart::{self, JOB_SPANS, Span};
use crate::client::{Answer, Problem};
use crate::format::{count, counted, run_time};
use crate::layout::Page;
use crate::params::{job_page, url};
use crate::time::{moment, since};
use crate::view::View;
use maud::{Markup, html};
use plimsoll_broker::http::responses::{JobFigures, Jobs};
use plimsoll_broker_core::access::Right;
use std::cmp::Reverse;

const TITLE: &str = "Jobs";
/// Stands for the names beyond the broker's bound.
pub(super) const OTHER: &str = "All other names";
const PAGE: usize = 100;
/// How many names the overview and a queue's page show.
const FEW: usize = 5;
/// Failures that are older than this no longer make a job count as failing.
const RECENT_MS: u64 = 15 * 60_000;
/// Most jobs fail now and then. A job is failing if one in so many attempts fails.
const FAILING_ONE_IN: u64 = 20;

const SORTS: [(&str, &str); 6] = [
    ("trouble", "Worst problems"),
    ("run", "Longest run time"),
    ("wait", "Longest wait"),
    ("failed", "Most failures"),
    ("finished", "Most finished"),
    ("name", "Name"),
];

async fn read(view: &View, queue: &str, span: Span) -> Answer<Jobs> {
    let path = url("/jobs", &[("span", span.name), ("queue", queue)]);
    let mut list: Jobs = view.client.get(&path).await?;
    // The broker puts every job with a failure first, however rare its failures are.
    list.jobs.sort_by_key(|job| (!is_failing(job, view.now_ms), job.slow.is_none()));
    Ok(list)
}

fn is_failing(job: &JobFigures, now_ms: u64) -> bool {
    let is_often =
        |failed: u64, finished: u64| failed >= (failed + finished).div_ceil(FAILING_ONE_IN);
    let mut recent = job.failing.iter().filter(|on| now_ms.saturating_sub(on.last_ms) < RECENT_MS);
    recent.any(|on| is_often(on.failed, on.finished) || is_often(job.failed, job.finished))
}

fn sort(jobs: &mut [JobFigures], by: &str) {
    let longest_first = |first: Option<f64>, second: Option<f64>| {
        second.unwrap_or(-1.0).total_cmp(&first.unwrap_or(-1.0))
    };
    match by {
        "run" => jobs.sort_by(|first, second| longest_first(first.run_mean_ms, second.run_mean_ms)),
        "wait" => {
            jobs.sort_by(|first, second| longest_first(first.wait_mean_ms, second.wait_mean_ms))
        }
        "failed" => jobs.sort_by_key(|job| Reverse(job.failed)),
        "finished" => jobs.sort_by_key(|job| Reverse(job.finished)),
        "name" => jobs.sort_by(|first, second| first.job.cmp(&second.job)),
        _ => {}
    }
}

pub(super) async fn render(view: &View) -> Result<Page, Problem> {
    let (span, queue, text) = (Span::of_jobs(view), view.query.get("name"), view.query.get("q"));
    let mut list = read(view, queue, span).await?;
    let (has_none, wanted) = (list.jobs.is_empty(), text.to_lowercase());
    list.jobs.retain(|job| job.job.as_deref().unwrap_or("").to_lowercase().contains(&wanted));
    let by = view.query.get("sort");
    sort(&mut list.jobs, by);
    let page = view.query.number("page").unwrap_or(1).clamp(1, 1_000);
    let jobs =
        list.jobs.chunks(PAGE).nth(usize::try_from(page - 1).unwrap_or(0)).unwrap_or_default();
    let address =
        url("/ui/jobs", &[("name", queue), ("q", text), ("sort", by), ("span", span.name)]);
    let content = html! {
        @if view.is_page() {
            header.heading {
                h1 { (TITLE) @if !queue.is_empty() { " of " (queue_link(queue)) } }
                (chart::switch(view, &JOB_SPANS, span))
            }
            form.fields.paired action="/ui/jobs" role="search" {
                @if !queue.is_empty() { input type="hidden" name="name" value=(queue); }
                input type="hidden" name="span" value=(span.name);
                label { "Name contains" input type="search" name="q" value=(text) aria-keyshortcuts="/"; }
                label {
                    "Sort by"
                    select name="sort" { @for (value, label) in SORTS { option value=(value) selected[value == by] { (label) } } }
                }
                button { "Show" }
            }
        }
        section #job-list.card data-live {
            h2 { (counted(list.jobs.len() as u64, "job name")) " " span.quiet { "last " (span.label) } }
            (missing_nodes(&list.missing_nodes))
            @if has_none {
                p.quiet { "No named job has run yet. The broker takes a job's name from the header " code { "job" } ", or from Celery's header " code { "task" } "." }
            } @else if list.jobs.is_empty() {
                p.quiet { "No name contains this text." }
            } @else {
                (table(view, jobs, span))
            }
            @if let Some(ms) = list.cuts_ms.last() { p.note { "A broker node started at " (moment(*ms)) ", and has no earlier figures." } }
            (pager(&address, page, PAGE as u64, list.jobs.len() as u64))
            @if jobs.iter().any(|job| job.celery) { (celery_note()) }
        }
    };
    Ok(Page::new(TITLE, content))
}

/// For the overview. It shows nothing while all jobs are well.
pub(super) async fn troubled(view: &View) -> Markup {
    few(view, "", "Slow or failing jobs", |job| job.slow.is_some() || is_failing(job, view.now_ms))
        .await
}

/// For the page of a queue. It shows nothing if the queue has no named jobs.
pub(super) async fn of_queue(view: &View, queue: &str) -> Markup {
    few(view, queue, TITLE, |_| true).await
}

async fn few(
    view: &View,
    queue: &str,
    title: &str,
    is_wanted: impl Fn(&JobFigures) -> bool,
) -> Markup {
    if !view.may(Right::Watch) {
        return html! {};
    }
    let list = read(view, queue, Span::HOUR).await;
    shown(Some(&list), "The jobs", &|list| {
        let wanted = list.jobs.iter().take_while(|job| is_wanted(job)).count();
        html! {
            @if wanted > 0 {
                section.card {
                    header {
                        h2 { (title) " " span.quiet { "last hour" } }
                        a href=(url("/ui/jobs", &[("name", queue)])) { "List of " (counted(list.jobs.len() as u64, "job name")) }
                    }
                    (table(view, &list.jobs[..wanted.min(FEW)], Span::HOUR))
                    @if wanted > FEW { p.quiet { "And " (count((wanted - FEW) as u64)) " more." } }
                }
            }
        }
    })
}

fn table(view: &View, all: &[JobFigures], span: Span) -> Markup {
    let rows = html! {
        @for job in all {
            @let (queue, name) = (job.queue.as_deref().unwrap_or(""), job.job.as_deref().unwrap_or(""));
            tr data-key=(job_page(queue, name)) {
                th.name scope="row" { (link(job.queue.as_deref(), job.job.as_deref(), span)) }
                td data-label="in" { @if job.queue.is_some() { (queue_link(queue)) } }
                @let is_fine = job.slow.is_none() && job.failing.is_empty();
                td.state.words.quiet[is_fine] { @if is_fine { "fine" } @else { (state(view, job)) } }
                td.number data-label="finished" { (count(job.finished)) }
                td.number data-label="failed" { (count(job.failed)) }
                td.number data-label="dead" { (count(job.dead)) }
                td.number data-label="mean run" { (run_time(job.run_mean_ms)) }
                td.number data-label="mean wait" { (run_time(job.wait_mean_ms)) }
            }
        }
    };
    let heads =
        ["Job", "Queue", "State", "#Finished", "#Failed", "#Dead", "#Mean run", "#Mean wait"];
    stacked("Figures for each job name", &heads, &rows)
}

pub(super) fn link(queue: Option<&str>, name: Option<&str>, span: Span) -> Markup {
    let page = job_page(queue.unwrap_or(""), name.unwrap_or(""));
    html! {
        a href=(url(&page, &[("span", span.name)])) {
            @if let Some(name) = name { strong { (jobs::name(name)) } } @else { (OTHER) }
        }
    }
}

/// What is wrong with a job, since when, and on which worker.
pub(super) fn state(view: &View, job: &JobFigures) -> Markup {
    html! {
        @if let Some((worst, others)) = job.failing.split_first() {
            div {
                @if is_failing(job, view.now_ms) { span.badge.hard { "failing" } } @else { span.badge.idle { "some failures" } }
                " " (since(worst.since_ms, view.now_ms))
                div {
                    // Celery acknowledges a task that it retries, so the sum would count that attempt twice.
                    @if job.celery {
                        (counted(worst.failed, "attempt"))
                    } @else { (count(worst.failed)) " of " (counted(worst.failed + worst.finished, "attempt")) }
                    " failed on "
                    (worker_link(worst.worker.as_deref())) "."
                    @if !others.is_empty() { " It also failed on " (counted(others.len() as u64, "other worker")) "." }
                }
            }
        }
        @if let Some(slow) = &job.slow {
            div {
                span.badge.soft { "slow" } " " (since(slow.since_ms, view.now_ms))
                div { "The mean run time rose from " span.whole { (run_time(Some(slow.before_ms))) " to " (run_time(Some(slow.now_ms))) "." } }
            }
        }
    }
}

pub(super) fn celery_note() -> Markup {
    html! {
        p.note {
            "By default Celery acknowledges a task before it runs, and also when it fails. The broker sees run times only with "
            code { "task_acks_late=True" } ". A retried attempt counts as both finished and failed. The broker sees other failures only if you also set "
            code { "task_acks_on_failure_or_timeout=False" } "."
        }
    }
}

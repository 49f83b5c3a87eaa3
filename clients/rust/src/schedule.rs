//! Schedules: messages that the broker publishes by a cron expression, or at an interval.

use crate::client::Client;
use crate::error::{Advice, Error};
use crate::message::{Message, millis, number};
use crate::publish::Published;
use crate::queue::Queue;
use crate::transport::{Ask, Lane, Reply, check_name, queue_path, segment};
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;

/// When a schedule is due.
///
/// ```no_run
/// # async fn example(reports: plimsoll_client::Queue) -> Result<(), plimsoll_client::Error> {
/// use plimsoll_client::Schedule;
///
/// let nightly = Schedule::cron("30 2 * * *").time_zone("Europe/Berlin").skip_if_unfinished();
/// reports.set_schedule("nightly", &nightly, "sales").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Schedule {
    /// Five fields, or six with the second in front.
    pub cron: Option<String>,
    /// The zone of `cron`; UTC by default.
    pub time_zone: Option<String>,
    /// It is due at each multiple of this in Unix time.
    pub every_ms: Option<u64>,
    /// What becomes of due times that are more than a minute late.
    pub missed: Missed,
    /// A due time is skipped while the last message is ready, delayed or in flight.
    pub skip_if_unfinished: bool,
}

/// Which due times are published of those that are more than a minute late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Missed {
    /// The latest one, unless a later one is on time.
    #[default]
    Latest,
    /// The latest 1,000.
    All,
    /// None.
    Skip,
}

impl Schedule {
    /// At the times of a cron expression, in UTC.
    #[must_use]
    pub fn cron(expression: impl Into<String>) -> Self {
        Self { cron: Some(expression.into()), ..Self::default() }
    }

    /// At an interval of 1 second to 365 days.
    #[must_use]
    pub fn every(interval: Duration) -> Self {
        Self { every_ms: Some(millis(interval)), ..Self::default() }
    }

    /// In a zone such as `Europe/Berlin`.
    #[must_use]
    pub fn time_zone(self, zone: impl Into<String>) -> Self {
        Self { time_zone: Some(zone.into()), ..self }
    }

    /// With this rule for missed times.
    #[must_use]
    pub fn missed(self, missed: Missed) -> Self {
        Self { missed, ..self }
    }

    /// Not while its last message is ready, delayed or in flight.
    #[must_use]
    pub fn skip_if_unfinished(self) -> Self {
        Self { skip_if_unfinished: true, ..self }
    }
}

/// A schedule, and how far it is. Times are Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScheduleView {
    /// The queue that it publishes to.
    pub queue: String,
    /// Its name in that queue.
    pub name: String,
    /// When it is due.
    #[serde(flatten)]
    pub schedule: Schedule,
    /// Its message as the HTTP API has it. None in lists, and for a token that has neither of the rights `consume` and `declare`.
    pub message: Option<Value>,
    /// Nothing is due while it is paused.
    pub paused: bool,
    /// The next due times. One in the past waits to be published.
    pub next_ms: Vec<u64>,
    /// Its last message.
    pub last: Option<ScheduleRun>,
    /// The last due time that was skipped.
    pub skipped_ms: Option<u64>,
    /// Why it cannot publish now.
    pub error: Option<String>,
}

/// A message that a schedule has published.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScheduleRun {
    /// Its id in its queue.
    #[serde(deserialize_with = "number", serialize_with = "crate::message::as_text")]
    pub id: u64,
    /// Its due time. None for a run on request.
    pub due_ms: Option<u64>,
    /// When it was published.
    pub published_ms: u64,
    /// It is ready, delayed or in flight.
    pub unfinished: bool,
}

impl Client {
    /// The schedules of all queues, by queue and name.
    ///
    /// # Errors
    /// The broker, or one of its shards, does not answer.
    pub async fn schedules(&self) -> Result<Vec<ScheduleView>, Error> {
        self.schedules_at("/api/v1/schedules").await
    }

    async fn schedules_at(&self, path: &str) -> Result<Vec<ScheduleView>, Error> {
        #[derive(Deserialize)]
        struct Page {
            schedules: Vec<ScheduleView>,
            next: Option<String>,
        }
        let (mut all, mut after) = (Vec::new(), String::new());
        loop {
            let page: Page = self.get(&format!("{path}?limit=1000{after}")).await?.read()?;
            all.extend(page.schedules);
            let Some(next) = page.next else { return Ok(all) };
            after = format!("&after={}", segment(&next));
        }
    }
}

/// Beside the errors of [`Queue`], a call that names a schedule fails with `SCHEDULE_NOT_FOUND` if there is none.
#[allow(clippy::missing_errors_doc, reason = "they are the same for all")]
impl Queue {
    fn schedules_path(&self) -> Result<String, Error> {
        Ok(queue_path(&self.name)? + "/schedules")
    }

    async fn ask_schedule(
        &self,
        method: Method,
        (name, below): (&str, &str),
        body: String,
    ) -> Result<Reply, Error> {
        if check_name(name).is_err() {
            return Err(Error::new(
                Advice::Fix,
                format!("{name:?} cannot be the name of a schedule"),
            ));
        }
        let path = format!("{}/{}{below}", self.schedules_path()?, segment(name));
        self.client.ask(Ask::new(Lane::Other, method, path, body)).await
    }

    /// Creates or replaces a schedule. The same one again changes nothing. Its message can have no key and no delay.
    pub async fn set_schedule(
        &self,
        name: &str,
        schedule: &Schedule,
        message: impl Into<Message>,
    ) -> Result<ScheduleView, Error> {
        let mut definition = json!(schedule);
        definition["message"] = message.into().scheduled();
        self.set_schedule_json(name, &definition).await
    }

    /// The same with a definition as the HTTP API has it.
    pub async fn set_schedule_json(
        &self,
        name: &str,
        definition: &Value,
    ) -> Result<ScheduleView, Error> {
        self.ask_schedule(Method::PUT, (name, ""), definition.to_string()).await?.read()
    }

    /// Its schedules, by name.
    pub async fn schedules(&self) -> Result<Vec<ScheduleView>, Error> {
        self.client.schedules_at(&self.schedules_path()?).await
    }

    /// A schedule with its `next` due times, at most 100.
    pub async fn schedule(&self, name: &str, next: usize) -> Result<ScheduleView, Error> {
        self.ask_schedule(Method::GET, (name, &format!("?next={next}")), String::new())
            .await?
            .read()
    }

    /// Nothing is due until the schedule is resumed.
    pub async fn pause_schedule(&self, name: &str) -> Result<ScheduleView, Error> {
        self.ask_schedule(Method::POST, (name, "/pause"), String::new()).await?.read()
    }

    /// Lets a schedule go on with its first due time from now.
    pub async fn resume_schedule(&self, name: &str) -> Result<ScheduleView, Error> {
        self.ask_schedule(Method::POST, (name, "/resume"), String::new()).await?.read()
    }

    /// Publishes a schedule's message now. If an unfinished message has its unique key, it returns that message's id, as a duplicate.
    pub async fn run_schedule(&self, name: &str) -> Result<Published, Error> {
        #[derive(Deserialize)]
        struct Ran {
            #[serde(deserialize_with = "number")]
            id: u64,
            #[serde(default)]
            duplicate: bool,
        }
        let ran: Ran =
            self.ask_schedule(Method::POST, (name, "/run"), String::new()).await?.read()?;
        Ok(Published { id: ran.id, duplicate: ran.duplicate })
    }

    /// Deletes a schedule. Its messages stay.
    pub async fn delete_schedule(&self, name: &str) -> Result<ScheduleView, Error> {
        self.ask_schedule(Method::DELETE, (name, ""), String::new()).await?.read()
    }
}

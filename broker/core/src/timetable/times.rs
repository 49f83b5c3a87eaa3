//! When a schedule is due. All times are Unix milliseconds.

use crate::api::{DELAY_MAX, Fault, Missed, ScheduleDefinition};
use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};
use std::time::Duration;

/// A due time that is so late counts as missed. A restart or a failover takes less.
pub(crate) const LATE_MS: u64 = 60_000;
/// The most missed times that [`Missed::All`] publishes.
const MISSED_MAX: usize = 1_000;
const CRON_MAX: usize = 255;

#[derive(Debug)]
pub(crate) enum Times {
    Every(u64),
    Cron(Box<Cron>, TimeZone),
}

/// What is to be done now.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Due {
    /// The latest of the times that are not published. All of those come before `times`.
    pub(crate) skipped: Option<u64>,
    /// The oldest first.
    pub(crate) times: Vec<u64>,
}

impl Due {
    /// Skips all but the last `count` times.
    pub(crate) fn keep(&mut self, count: usize) {
        let over = self.times.len().saturating_sub(count);
        self.skipped = self.times.drain(..over).next_back().or(self.skipped);
    }
}

fn zoned(at_ms: u64, zone: &TimeZone) -> Option<ZonedDateTime> {
    Some(
        Timestamp::from_second(i64::try_from(at_ms / 1_000).ok()?)
            .ok()?
            .to_zoned_datetime(zone.clone()),
    )
}

fn millis(time: &ZonedDateTime) -> Option<u64> {
    u64::try_from(time.timestamp().as_millisecond()).ok()
}

/// Whether a step has no end, as in `0/5`.
fn has_open_step(cron: &str) -> bool {
    let parts = cron.split_whitespace().flat_map(|field| field.split(','));
    parts.filter_map(|part| part.split_once('/')).any(|(range, _)| !range.contains(['*', '?', '-']))
}

impl Times {
    pub(crate) fn of(definition: &ScheduleDefinition) -> Result<Self, Fault> {
        let invalid = |why: String| Fault::Invalid(why.into());
        let cron = match (&definition.cron, definition.every_ms, &definition.time_zone) {
            (Some(cron), None, _) if cron.len() <= CRON_MAX => cron,
            (Some(_), None, _) => {
                return Err(invalid(format!("cron has at most {CRON_MAX} bytes")));
            }
            (None, Some(every_ms), None) => {
                let (every, least) = (Duration::from_millis(every_ms), Duration::from_secs(1));
                crate::api::bounds::duration("every_ms", every, least, DELAY_MAX)?;
                return Ok(Self::Every(every_ms));
            }
            (None, Some(_), Some(_)) => {
                return Err(invalid("time_zone needs cron: an interval has no zone".into()));
            }
            _ => return Err(invalid("expected either cron or every_ms".into())),
        };
        if cron.split_whitespace().next_back().is_some_and(has_open_step) {
            let why =
                "a week may end on Saturday or Sunday, so a step needs a range such as MON-FRI/2";
            return Err(invalid(format!("cron {cron:?} cannot be read: {why}")));
        }
        // Without years, an expression that matches once matches for ever.
        let parser = CronParser::builder().year(Year::Disallowed).sloppy_ranges(true);
        // The library takes `0/1` for a list of fixed times, which would not be due in an hour that comes twice.
        let fields =
            Vec::from_iter(cron.split_whitespace().map(|of| if of == "0/1" { "*" } else { of }));
        let parsed =
            parser.fixed_time_rule(FixedTimeRule::NoWildcard).build().parse(&fields.join(" "));
        let parsed = parsed.map_err(|why| {
            let (why, like) = (why.to_string(), "`30 2 * * *` or `0 9-17 * * MON-FRI`");
            let why = why.escape_debug();
            invalid(format!("cron {cron:?} cannot be read ({why}); expected one like {like}"))
        })?;
        // Not the machine's zones: all nodes must agree, and a container may have none.
        let zone = definition.time_zone.as_ref().map_or(Ok(TimeZone::UTC), |name| {
            let zone = TimeZoneDatabase::bundled().get(name).ok().filter(|of| !of.is_unknown());
            zone.ok_or_else(|| {
                let name = String::from_iter(name.chars().take(80));
                invalid(format!("there is no time zone {name:?}; expected one like Europe/Berlin"))
            })
        });
        Ok(Self::Cron(Box::new(parsed), zone?))
    }

    /// The first due time after this one.
    pub(crate) fn after(&self, at_ms: u64) -> Option<u64> {
        let next = match self {
            Self::Every(every) => (at_ms / every + 1).checked_mul(*every),
            Self::Cron(cron, zone) => {
                millis(&cron.find_next_occurrence(&zoned(at_ms, zone)?, false).ok()?)
            }
        };
        next.filter(|next| *next > at_ms)
    }

    /// The last due time up to and including this one.
    fn up_to(&self, at_ms: u64) -> Option<u64> {
        let last = match self {
            Self::Every(every) => Some(at_ms - at_ms % every),
            Self::Cron(cron, zone) => {
                millis(&cron.find_previous_occurrence(&zoned(at_ms, zone)?, true).ok()?)
            }
        };
        last.filter(|last| *last <= at_ms)
    }

    pub(crate) fn all_after(&self, at_ms: u64) -> impl Iterator<Item = u64> {
        std::iter::successors(self.after(at_ms), |at_ms| self.after(*at_ms))
    }

    /// The times after `done_ms` that have come. Its work does not grow with the time between the two.
    pub(crate) fn due(&self, missed: Missed, done_ms: u64, now_ms: u64) -> Due {
        let late_ms = now_ms.saturating_sub(LATE_MS);
        let on_time = self.all_after(done_ms.max(late_ms)).take_while(|at| *at <= now_ms);
        let on_time = Vec::from_iter(on_time);
        let wanted = match missed {
            Missed::Latest => usize::from(on_time.is_empty()),
            Missed::All => MISSED_MAX,
            Missed::Skip => 0,
        };
        let mut due = Due::default();
        if let Some(first) = self.after(done_ms).filter(|first| *first <= late_ms) {
            let last = self.up_to(late_ms).map_or(first, |last| last.max(first));
            let back = std::iter::successors(Some(last), |at| self.up_to(at.checked_sub(1)?));
            due.times.extend(back.take_while(|at| *at >= first).take(wanted + 1));
            due.times.reverse();
            due.keep(wanted);
        }
        due.times.extend(on_time);
        due
    }
}

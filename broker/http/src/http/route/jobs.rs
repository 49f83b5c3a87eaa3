//! The rows of the table for job names and workers.

use super::parts::*;
use super::{Field, Route};
use crate::api::{JobHistory, Jobs, Workers};

const QUEUE: Field = field("queue", "Only those of this queue.");
const SPAN: Field = field("span", "`10m`, `1h` or `24h`; `1h` by default.");

pub(super) const ALL: Route = get(
    "/api/v1/jobs",
    endpoint!(Jobs, Monitor, jobs::list),
    "Shows for each job name how many attempts finished and failed, how long they waited and ran, \
     and on which workers they failed.",
    &[ok("Job names.", json(schema!(Jobs)))],
)
.query(&[QUEUE, SPAN]);

pub(super) const HISTORY: Route = get(
    "/api/v1/jobs/history",
    endpoint!(JobHistory, Monitor, jobs::history),
    "Shows the figures of one job name over time. Without `queue` and `job` it shows the sum of \
     the names beyond the bound.",
    &[ok("Columns, the oldest point first.", json(schema!(JobHistory)))],
)
.query(&[field("queue", "The job's queue."), field("job", "The job's name."), SPAN]);

pub(super) const WORKERS: Route = get(
    "/api/v1/workers",
    endpoint!(Workers, Monitor, jobs::workers),
    "Shows the workers with their queues, and what each runs now.",
    &[ok("Workers.", json(schema!(Workers)))],
)
.query(&[QUEUE]);

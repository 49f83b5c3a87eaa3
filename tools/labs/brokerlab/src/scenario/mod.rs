//! What is done to the broker, one scenario a file.

pub mod backlog;
pub mod beside;
pub mod cgroup;
pub mod consumer;
pub mod fill;
mod full;
pub mod hang;
pub mod latency;
pub mod load;
pub mod million;
pub mod operator;
pub mod profile;
pub mod publisher;
pub mod pulse;
pub mod queues;
pub mod slow;
pub mod small;
mod straddle;
pub mod stuck;
pub mod throttles;
pub mod vanish;
mod ways;
pub mod zero;

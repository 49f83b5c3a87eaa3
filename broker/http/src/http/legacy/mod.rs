//! Exchanges requests as HTTP with nodes that have no RPC, while a cluster is upgraded. The module of this name in
//! `plimsoll-broker-core` says when it can go.

mod guests;
mod pass_on;
mod pool;

pub(super) use guests::{NODE_PATHS, answer, login, welcome};
pub(super) use pass_on::{Lines, Passed, forward};
pub(super) use pool::Pool;

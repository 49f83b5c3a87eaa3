//! The broker without a protocol: durable work queues that slow publishers down, and then let them wait, before a disk or the
//! memory is full, while all that frees space goes on. A protocol calls [`service`].
//!
//! It reaches storage only through the engine's public interface, [`plimsoll`].
//!
//! This crate is internal: any release may change it. To embed a broker, use `plimsoll-broker`.

#![allow(missing_docs, reason = "it is internal")]

// First, as its macros are used in those behind.
#[macro_use]
pub mod failpoints;

pub mod access;
mod activity;
pub mod api;
mod audit;
pub mod backup;
pub mod boot;
mod bounds;
pub mod broker;
pub mod catalogue;
pub mod dedup;
pub mod event;
pub mod event_loop;
mod feed;
pub mod frames;
pub mod json;
pub mod logs;
pub mod machine;
pub mod message;
pub mod name;
mod outcome;
mod owner;
mod rates;
pub mod receipt;
mod reserve;
pub mod routing;
mod rpc;
mod schedule;
pub mod script;
pub mod service;
pub mod share;
pub mod state;
mod task;
mod throttle;
mod timetable;
pub mod tls;
mod tree;
mod wire;
pub mod young;

//! What queues do with events: rule by rule, against a naive model, and with whatever a disk may hold.

mod balance;
mod bench;
mod buried;
mod commands;
mod cost;
mod expiry;
mod groups;
mod leases;
mod model;
mod odd;
mod order;
mod purge;
mod random;
mod replay;
mod retry;
mod settle;
mod undone;
mod unordered;

//! Rules of several steps, with a crash at every disk call of theirs: what was confirmed is there once, what was finished stays
//! gone, and what had no answer was done as a whole or not at all.
//!
//! `PLIMSOLL_FULL=1` tries each call with each kind of crash; else some calls are tried, evenly apart.

mod back;
mod book;
mod crash;
mod delete;
mod drop_oldest;
mod emptied;
mod expiry;
mod journal;
mod large;
mod life;
mod look;
mod purge;
mod redrive;
mod relocation;
mod replay;
mod sharing;
mod snapshot;
mod throttle;
mod transfer;

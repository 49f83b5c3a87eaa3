//! Durable, append-only logs for message brokers, queues and replicated state machines.
//!
//! - **Nothing confirmed is lost.** An append returns after the sync, and concurrent writers share one.
//! - **A full disk is no outage.** Publishers are slowed, then refused with a time to retry. Whatever frees space keeps working.
//! - **Thousands of logs are cheap.** They share syncs, threads, descriptors and preallocated files.
//! - **Recovery is quick.** It reads only the end of a log, and tells a torn write from damage.
//! - **Blocking or async**, on any runtime.
//!
//! # Example
//!
//! A [`Node`] owns a data directory, and opens [`Log`]s in it by name. Each record gets the next [`Offset`], counting from 0.
//!
//! ```
//! use plimsoll::{LogOptions, NewRecord, Node, NodeOptions, Offset, WriteClass};
//!
//! # let dir = tempfile::tempdir()?;
//! let node = Node::open(dir.path(), NodeOptions::default())?;
//! let log = node.open_log(&"orders/eu".parse()?, LogOptions::default())?; // recovers it after a crash
//!
//! let done = log.publish(WriteClass::Publish, &[NewRecord::new(b"first"), NewRecord::new(b"second")])?;
//! assert_eq!(done.first, Offset(0)); // both are on the disk now
//!
//! let mut reader = log.read_from(Offset(1))?;
//! assert_eq!(reader.next()?.unwrap().payload, b"second");
//! node.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Where to look
//!
//! | to | use |
//! |---|---|
//! | append | [`Log::publish`], [`Log::publish_async`]; [`Log::stage_async`] for many batches in flight |
//! | append to several logs, all or nothing | [`AtomicCommit`] |
//! | read | [`Log::read_from`], [`Log::last`], [`Log::offset_for_time`] |
//! | follow new records | [`Reader::wait`], [`Reader::ready`] |
//! | free space | [`Log::retain`], [`Log::truncate_before`], [`Node::delete_log`] |
//! | keep a replica | [`Log::append_copies`], [`Log::truncate_from`], [`Log::reset`] |
//! | handle a full disk | [`WriteClass`], [`Limited`], [`Limits`], [`Node::pressure`] |
//! | check or repair files | [`inspect`], [`repair`] |
//! | crash-test your own code | the simulated disk in `fs::sim`, with the feature `sim` |
//!
//! # Guarantees
//!
//! - A confirmed record keeps its bytes and its offset through any crash or power cut, until you drop it.
//! - Recovery returns a contiguous run of the log's own appends. A record whose error said *not written* never appears.
//! - Damage to durable bytes is reported with file and position. Nothing is deleted unless you ask.
//! - After a failed write or sync, the log goes on in another file.
//!
//! They hold if the disk writes a sector of 512 bytes whole or not at all, and if a successful sync has reached the device.
//!
//! # Limits
//!
//! A record has at most 8 MiB by default, and is atomic; a batch is not, unless it is part of an [`AtomicCommit`]. The engine keeps one copy, and neither compresses nor
//! encrypts it. It watches the memory of the whole process, so your program's own use can delay or refuse publishes.

pub mod admission;
pub mod clock;
pub mod error;
#[doc(hidden)]
pub mod format;
pub mod fs;
pub mod inspect;
pub mod limits;
pub mod log;
pub mod node;
pub mod permit;
#[doc(hidden)]
pub mod planted;
mod pool;
pub mod pressure;
#[doc(hidden)]
pub mod recovery;
pub mod repair;
#[doc(hidden)]
pub mod segment;
mod signal;
pub mod types;

#[doc(inline)]
pub use {format::headers, format::record::RecordHeader, recovery::RecoveryReport, segment::Found};

pub use limits::{Limits, LimitsError, PoolLimits, Size};
pub use log::{
    AppendFuture, Appended, AtomicCommit, Commit, CommitStats, DamageStats, DamagedRecord,
    Dependency, Log, LogBytes, LogOptions, NewRecord, Reader, Record, Replacement, Retention,
    SegmentView, Ticket, Truncated,
};
pub use node::{
    Attention, Node, NodeBuilder, NodeOptions, NodeStats, Pressure, PressureChanges, PrivateLog,
    Scrub,
};
pub use permit::{LimitReason, Limited};
pub use pool::{Allowance, PoolStats, Reserve, SpareBudget};
pub use types::{Level, LogName, Offset, WriteClass};

// The examples of these pages run as doctests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(doctest)]
#[doc = include_str!("../docs/guides/engine.md")]
struct Guide;

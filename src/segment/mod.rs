//! Segment files: where one comes from, how it gets its name, how its records are walked, and how those of a whole log are.

mod cut;
mod descriptors;
pub(crate) mod dictionary;
mod examine;
mod files;
mod install;
mod log_walk;
mod search;
mod source;
mod time;
pub(crate) mod usage;
mod walk;

pub(crate) use cut::Cut;
pub(crate) use descriptors::ClosingCached;
pub(crate) use examine::{Body, Examined, examine};
pub(crate) use files::Cached;
pub use files::{Access, FileId, Files};
pub use install::{install, rename_in};
pub use log_walk::{LogWalker, Range, RangeWalker, Segment, Segments, Sought};
pub(crate) use search::place_near;
pub use source::{GivenUp, Reuse, SegmentSource, Spare, TakeError, Want};
pub use time::offset_for_time;
pub(crate) use time::{Stamps, TimeSeek};
use walk::READ_AHEAD;
pub use walk::{Found, Memory, Step, Walker};

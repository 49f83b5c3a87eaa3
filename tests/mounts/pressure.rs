//! What the engine is for, on real file systems and in real control groups: space and memory run out, and publishes are
//! slowed and refused before anything fails, while all that frees space goes on.
//!
//! Mounts and control groups need root; where there is none each test says that it was skipped.
//!
//! `PLIMSOLL_FULL=1` runs the tests of memory at their full size (minutes, and 2 GiB on the disk).

mod changes;
mod child;
mod depth;
mod filling;
mod flapping;
mod full;
mod memory;
mod other;
mod place;
mod readers;

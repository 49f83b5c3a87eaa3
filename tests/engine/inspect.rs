//! Tests of the read-only views, of verify and of repair, through the public interface.

mod garbage;
mod live;
mod node;
mod pool;
mod readers;
mod segment;

//! A client of its own: one connection that the caller sees and can cut, with definite ends.

mod api;
mod binary;
mod conn;
mod encoding;
mod gathered;
pub mod raw;
mod records;
mod stream;
mod wire;

pub use api::{Answer, Client, Publish, Receive};
pub use conn::{Ask, Conn, Fail, Reply, TOKEN, Wire};
pub use encoding::Encoding;
pub use gathered::Gathered;
pub use stream::{Stream, Streamed, Subscribe};
pub use wire::{
    DeadLetter, Died, Message, Refusal, Settled, Stored, find, messages_in, number, settings,
};

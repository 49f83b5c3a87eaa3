//! The scenarios with throttles.

mod calls;
pub mod cost;
mod faults;
pub mod quiet_key;
pub mod stamps;
pub mod third_party;
pub mod windows;

//! Who may do what, for every protocol: tokens, sessions, the address of a client, failed logins. No I/O.

mod address;
mod keyring;
mod logins;
mod secret;
mod sessions;
mod strangers;
mod token;
pub mod webhook;

pub use address::{Network, Proxies};
pub(crate) use keyring::{Keyring, Principal};
pub(crate) use logins::{FailedLogins, bucket as network_of};
pub use secret::{Digest, Secret};
pub(crate) use sessions::Sessions;
pub(crate) use strangers::{StrangerId, Strangers};
pub use token::{Grant, Right, Token};

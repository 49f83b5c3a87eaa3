//! Names for the steps of whatever takes several, at which a test can hold, delay or fail the broker.
//!
//! They are there with the feature `failpoints` only; without it this module is empty, and so are the steps. `STEPS` lists them.
//! The crate `fail` is told what is to happen at each, for the whole process:
//!
//! ```no_run
//! # #[cfg(feature = "failpoints")]
//! # {
//! use plimsoll_broker_core::failpoints::fail;
//! // Holds dead letters between their publish and their removal, until `fail::remove`.
//! fail::cfg("transfer_end", "pause").unwrap();
//! // The next copy to a side log fails, all others are late by a tenth of a second.
//! fail::cfg("relocate_copy", "1*return(no space)->sleep(100)").unwrap();
//! # }
//! ```
//!
//! `return` makes the step fail before it does anything. What a disk does is better tried on the engine's simulated one, which can
//! fail at each call; steps are for what is between two owners, and for what embeds the broker.

/// A step of an async function. Where it fails the function ends with that error, or with what is named.
#[cfg(feature = "failpoints")]
macro_rules! step {
    ($name:literal) => {
        $crate::failpoints::reach($name).await?
    };
    ($name:literal, $failed:expr) => {
        if $crate::failpoints::reach($name).await.is_err() {
            $failed
        }
    };
}

/// A step of code that may block. Where it fails the function gives what is named.
#[cfg(feature = "failpoints")]
macro_rules! blocking_step {
    ($name:literal, $failed:expr) => {
        fail::fail_point!($name, $failed)
    };
}

#[cfg(not(feature = "failpoints"))]
macro_rules! step {
    ($($ignored:tt)*) => {};
}
#[cfg(not(feature = "failpoints"))]
macro_rules! blocking_step {
    ($($ignored:tt)*) => {};
}

/// Whether a test has switched this known mistake on, to show that its check finds it. Never in a release build.
#[cfg(all(feature = "failpoints", debug_assertions))]
macro_rules! planted {
    ($name:literal) => {
        fail::eval(concat!("planted_", $name), |_| ()).is_some()
    };
}
#[cfg(not(all(feature = "failpoints", debug_assertions)))]
macro_rules! planted {
    ($name:literal) => {
        false
    };
}

/// The same for the crates of protocols.
#[inline]
#[must_use]
pub fn is_planted(_name: &str) -> bool {
    #[cfg(all(feature = "failpoints", debug_assertions))]
    return fail::eval(&format!("planted_{_name}"), |_| ()).is_some();
    #[cfg(not(all(feature = "failpoints", debug_assertions)))]
    false
}

#[cfg(feature = "failpoints")]
pub use enabled::*;

#[cfg(feature = "failpoints")]
mod enabled {
    use crate::api::Fault;
    pub use crate::bounds::draw as draw_bounds;
    use crate::broker::StartError;
    pub use fail;

    /// All of them, with what they come before.
    pub const STEPS: [(&str, &str); 11] = [
        ("start_catalogue", "the storage is open, the catalogue is not read"),
        ("start_shards", "the catalogue is read, no shard is loaded"),
        ("start_owners", "all shards are loaded, nobody is served"),
        ("transfer_begin", "dead letters are read, and not marked as on their way"),
        ("transfer_publish", "they are marked, and no copy is in the other queue"),
        ("transfer_end", "the copies are durable, and the dead letters are still there"),
        ("relocate_copy", "no message is copied to the side log"),
        ("relocate_event", "the copies are durable, and nothing says where they are"),
        ("snapshot_free", "a snapshot is durable, the events before it are still there"),
        ("catalogue_compact", "the catalogue is due to be written anew"),
        ("catalogue_free", "it is, and the old records are still there"),
    ];

    /// A step failed because somebody wanted it to.
    #[derive(Debug)]
    pub(crate) struct Failed(String);

    impl From<Failed> for Fault {
        fn from(failed: Failed) -> Self {
            Self::Unavailable(failed.0.into())
        }
    }

    impl From<Failed> for StartError {
        fn from(failed: Failed) -> Self {
            Self::Data(failed.0.into())
        }
    }

    /// Does what was said for a step. On a thread that may block, as that may be to wait.
    pub(crate) async fn reach(name: &'static str) -> Result<(), Failed> {
        // Every test runs with failpoints. Where none is set, the broker must not yield as it otherwise would not.
        if fail::list().iter().all(|(set, _)| set != name) {
            return Ok(());
        }
        let reached = move || {
            fail::fail_point!(name, |why: Option<String>| Err(Failed(
                why.unwrap_or_else(|| format!("{name} failed"))
            )));
            Ok(())
        };
        let reached = tokio::task::spawn_blocking(reached).await;
        reached.unwrap_or_else(|error| Err(Failed(error.to_string())))
    }
}

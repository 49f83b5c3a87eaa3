//! A virtual host is a prefix of names. Pure.

use crate::exception::{Exception, NOT_ALLOWED};
use plimsoll_broker_core::name::QueueName;

/// What a virtual host puts before names, if a token with the prefix `covered` has any use for it.
pub(crate) fn prefix(vhost: &str, covered: &str) -> Result<String, Exception> {
    let prefix = match vhost.strip_prefix('/').unwrap_or(vhost) {
        "" => return Ok(String::new()),
        name => format!("{name}/"),
    };
    if let Err(bad) = QueueName::new(&prefix) {
        return Err(NOT_ALLOWED.because(format_args!("vhost {:?}: {}", bad.name, bad.reason)));
    }
    if !prefix.starts_with(covered) && !covered.starts_with(&prefix) {
        let why =
            format!("the token covers only names that begin with {covered:?}, not vhost {vhost:?}");
        return Err(NOT_ALLOWED.because(why));
    }
    Ok(prefix)
}

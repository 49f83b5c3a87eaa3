//! The storage's limits over HTTP: their tag, and what `If-Match` asks of it.

use super::answer::Answer;
use super::backend::Backend;
use super::condition::IfMatch;
use super::error::{Code, Problem};
use crate::api::FaultKind;
use http::header::ETAG;
use plimsoll::Limits;
use siphasher::sip::SipHasher13;

pub(super) fn show(backend: &impl Backend) -> Answer {
    answer(&backend.limits())
}

pub(super) fn answer(limits: &Limits) -> Answer {
    Answer::json(200, limits).with(ETAG, &format!("\"{}\"", tag(limits)))
}

/// The same for the same limits.
fn tag(limits: &Limits) -> String {
    let text = serde_json::to_vec(limits).unwrap_or_default();
    format!("{:016x}", SipHasher13::new().hash(&text))
}

pub(super) fn check_match(backend: &impl Backend, wanted: Option<&IfMatch>) -> Result<(), Problem> {
    if wanted.is_some_and(|wanted| !wanted.holds(&tag(&backend.limits()))) {
        let code = Code::Fault(FaultKind::OtherRevision);
        return Err(Problem::new(code, "If-Match does not name the current ETag of the limits"));
    }
    Ok(())
}

//! Paths, by exact segments: one spelling for each route, so that no other one slips past a check and still reaches it.

use crate::api::{Fault, Seq};
use crate::name::QueueName;
use percent_encoding::{percent_decode, percent_decode_str};

/// The segments of a path as it was sent; `None` for one that no route has in any spelling: empty segments, `.` and `..`,
/// and parameters (`;`).
pub(super) fn segments(path: &str) -> Option<Vec<&str>> {
    let rest = path.strip_prefix('/')?;
    if rest.is_empty() {
        return Some(Vec::new());
    }
    let segments: Vec<&str> = rest.split('/').collect();
    let odd = |segment: &&str| matches!(*segment, "" | "." | "..") || segment.contains(';');
    if segments.iter().any(odd) { None } else { Some(segments) }
}

/// Refuses a path that is not the one that its client has sent. A proxy that decodes `a%2F..%2Fjobs` makes `jobs` of it.
pub(super) fn check_intended(path: &str, intended: &[u8]) -> Result<(), Fault> {
    let decoded = |of: &[u8]| {
        Vec::from_iter(
            of.split(|byte| *byte == b'/').map(|part| Vec::from_iter(percent_decode(part))),
        )
    };
    if decoded(path.as_bytes()) == decoded(intended) {
        return Ok(());
    }
    let said = format!(
        "a proxy has changed the path to {path}, so nothing was done; it must pass paths on as they are (nginx: no slash after the address in proxy_pass)"
    );
    Err(Fault::Invalid(said.into()))
}

/// Why a path may have found nothing.
pub(super) fn hint(path: &str) -> &'static str {
    if path.len() > 1 && path.ends_with('/') {
        "it ends with a slash"
    } else if path.starts_with("/api/v1/queue/") {
        "a slash in the name of a queue is written as %2F, and /openapi.json has all paths"
    } else {
        "/openapi.json has all paths"
    }
}

/// A queue's name from its segment. What is percent-encoded is a part of the name, a slash included.
pub(super) fn queue_name(segment: &str) -> Result<QueueName, Fault> {
    name("queue", segment)
}

/// The same of anything that is named like a queue.
pub(super) fn name(of: &str, segment: &str) -> Result<QueueName, Fault> {
    let invalid = |reason: &str| Fault::Invalid(format!("the {of}'s name {reason}").into());
    let mut rest = segment.as_bytes();
    while let Some(at) = rest.iter().position(|byte| *byte == b'%') {
        let digits = rest.get(at + 1..at + 3).unwrap_or_default();
        if digits.len() < 2 || !digits.iter().all(u8::is_ascii_hexdigit) {
            return Err(invalid("has a percent sign without two hexadecimal digits"));
        }
        rest = &rest[at + 3..];
    }
    let name = percent_decode_str(segment).decode_utf8();
    let name = name.map_err(|_| invalid("is not valid UTF-8 when percent-decoded"))?;
    Ok(QueueName::new(&name)?)
}

/// A message's number, in its one spelling.
pub(super) fn message(segment: &str) -> Result<Seq, Fault> {
    let seq = segment.parse().ok().filter(|seq: &Seq| seq.to_string() == segment);
    let said = || format!("{segment:?} is not the id of a message: expected a number");
    seq.ok_or_else(|| Fault::Invalid(said().into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::FaultKind;

    #[test]
    fn a_message_has_one_number_and_one_spelling() {
        assert_eq!(message("7").unwrap(), Seq(7));
        for segment in ["", "x", "+7", "-7", "07", "7%20", "99999999999999999999"] {
            assert_eq!(message(segment).unwrap_err().kind(), FaultKind::Invalid, "{segment}");
        }
    }

    #[test]
    fn case_j4_a_path_has_one_spelling() {
        assert_eq!(segments("/"), Some(vec![]));
        assert_eq!(segments("/api/v1"), Some(vec!["api", "v1"]));
        assert_eq!(segments("/a%2fb/C"), Some(vec!["a%2fb", "C"]));
        for path in [
            "", "*", "a", "//", "/a/", "//a", "/a//b", "/./a", "/a/..", "/a/../b", "/a;x=y/b", "/;",
        ] {
            assert_eq!(segments(path), None, "{path}");
        }
    }

    #[test]
    fn a_path_that_finds_nothing_may_have_a_slash_too_many() {
        for (path, says) in [
            ("/api/v1/queue/jobs/", "ends with a slash"),
            ("/api/v1/queue/a/b", "%2F"),
            ("/api/v1/queues", "/openapi.json"),
        ] {
            assert!(hint(path).contains(says), "{path}");
        }
    }

    #[test]
    fn case_j1_a_segment_is_a_name_or_is_refused() {
        let name = |segment| queue_name(segment).map(|name| name.as_str().to_owned());
        for (segment, wanted) in [
            ("jobs", "jobs"),
            ("..%2fx", "../x"),
            ("%2Fetc%2fx", "/etc/x"),
            ("a%2F..%2f..%2Fx", "a/../../x"),
            ("CON", "CON"),
            ("%C3%A4", "ä"),
            ("a%CC%88", "a\u{308}"),
            ("a+b", "a+b"),
            ("100%25", "100%"),
            ("%252e%252e", "%2e%2e"),
        ] {
            assert_eq!(name(segment).unwrap(), wanted);
        }
        let long = "x".repeat(256);
        for segment in [
            "%2e%2e", "%2E", ".%2e", "a%00b", "a%0ab", "%7f", "%ff", "%", "a%2", "%zz", "%+1",
            &long,
        ] {
            let fault = name(segment).unwrap_err();
            assert!(
                matches!(fault.kind(), FaultKind::Invalid | FaultKind::Name),
                "{segment}: {fault}"
            );
        }
    }
}

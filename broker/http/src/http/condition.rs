//! `If-Match`, as RFC 9110 has it (13.1.1), and bare revisions beside.

use super::error::Problem;
use crate::service::IfMatch;
use http::HeaderMap;
use http::header::IF_MATCH;

/// What a request says; several headers are one list.
///
/// # Errors
/// 400 for what is not a list of tags.
pub(super) fn if_match(headers: &HeaderMap) -> Result<Option<IfMatch>, Problem> {
    let mut all: Option<IfMatch> = None;
    for value in headers.get_all(IF_MATCH) {
        let text = String::from_utf8_lossy(value.as_bytes());
        let next = read(text.trim()).ok_or_else(|| {
            let said = format!("If-Match is {text:?}; expected revisions as in ETag, or *");
            Problem::invalid(said)
        })?;
        all = Some(match (all, next) {
            (None, next) => next,
            (Some(IfMatch::OneOf(mut had)), IfMatch::OneOf(more)) => {
                had.extend(more);
                IfMatch::OneOf(had)
            }
            _ => return Err(Problem::invalid("If-Match: * cannot be combined with revisions")),
        });
    }
    Ok(all)
}

/// What stands between elements of a list: RFC 9110, 5.6.1.2. Empty ones do not count.
const BETWEEN: [char; 3] = [',', ' ', '\t'];

fn read(text: &str) -> Option<IfMatch> {
    if text == "*" {
        return Some(IfMatch::Any);
    }
    let mut tags = Vec::new();
    let mut rest = text.trim_start_matches(BETWEEN);
    if rest.is_empty() {
        return None;
    }
    while !rest.is_empty() {
        let (weak, tag) = match rest.strip_prefix("W/") {
            Some(tag) => (true, tag),
            None => (false, rest),
        };
        let after = if let Some(quoted) = tag.strip_prefix('"') {
            let (tag, after) = quoted.split_once('"')?;
            if !weak {
                tags.push(tag.to_owned());
            }
            after
        } else {
            // A revision as the JSON has it.
            let end = tag.find(|c: char| !c.is_ascii_digit()).unwrap_or(tag.len());
            let (bare, after) = tag.split_at(end);
            if weak || bare.is_empty() {
                return None;
            }
            tags.push(bare.parse::<u64>().ok()?.to_string());
            after
        };
        rest = after.trim_start_matches(BETWEEN);
        let between = after.strip_suffix(rest).unwrap_or_default();
        if !rest.is_empty() && !between.contains(',') {
            return None;
        }
    }
    Some(IfMatch::OneOf(tags))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(values: &[&str]) -> Result<Option<IfMatch>, u16> {
        let headers = values.iter().map(|value| (IF_MATCH, value.parse().unwrap()));
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(name, value);
        }
        if_match(&map).map_err(|problem| problem.code.status())
    }

    #[test]
    fn tags_are_a_list_and_bare_revisions_are_tags() {
        let tags = |tags: &[&str]| {
            Ok(Some(IfMatch::OneOf(tags.iter().map(ToString::to_string).collect())))
        };
        assert_eq!(of(&[]), Ok(None));
        assert_eq!(of(&["*"]), Ok(Some(IfMatch::Any)));
        assert_eq!(of(&["\"7\""]), tags(&["7"]));
        assert_eq!(of(&[" 7 "]), tags(&["7"]));
        assert_eq!(of(&["\"7\", W/\"8\" ,9,\"a,b\""]), tags(&["7", "9", "a,b"]));
        assert_eq!(of(&["\"7\"", "\"8\""]), tags(&["7", "8"]));
        assert_eq!(of(&["W/\"7\""]), tags(&[]));
        assert_eq!(of(&["7,"]), tags(&["7"]));
        assert_eq!(of(&[", \"7\" ,, 8 ,"]), tags(&["7", "8"]));
        for wrong in [
            "",
            ",",
            "\"7",
            "+7",
            "-1",
            "x",
            "7 8",
            "\"7\"\"8\"",
            "W/7",
            "*, 7",
            "99999999999999999999",
        ] {
            assert_eq!(of(&[wrong]), Err(400), "{wrong}");
        }
        assert_eq!(of(&["*", "7"]), Err(400));
    }

    #[test]
    fn a_tag_holds_as_it_is() {
        let read = |text| read(text).unwrap();
        assert!(read("*").holds("3") && read("\"2\", 3").holds("3"));
        assert!(!read("W/\"3\"").holds("3") && !read("\"x\"").holds("3"));
        assert_eq!((read("3").single(), read("3, 4").single()), (Some(3), None));
        assert_eq!((read("*").single(), read("\"x\"").single()), (None, None));
    }
}

//! Durations on the command line, such as `30s`, `5m` or `1h30m`.

use std::time::Duration;

/// The longest duration. Much later moments do not fit the system's clocks.
const LONGEST: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Reads a duration, in capitals too, and one as ISO 8601 writes it, such as `PT5M`.
///
/// # Errors
/// The text is not a duration, or could mean two. The error says what to write.
pub fn parse(text: &str) -> Result<Duration, String> {
    let plain = from_iso(text.trim());
    if let Some(number) = months(text).filter(|_| plain.is_none()) {
        return Err(format!(
            "`M` could be minutes or months: write {number}m or {number}min for minutes, {number}months for months"
        ));
    }
    let plain = plain.unwrap_or_else(|| text.to_lowercase());
    let time = humantime::parse_duration(&plain).map_err(|error| match error {
        humantime::DurationError::UnknownUnit { unit, .. } if unit.is_empty() => {
            let text = plain.trim();
            format!("the unit is missing: write {text}s for seconds or {text}ms for milliseconds")
        }
        humantime::DurationError::UnknownUnit { unit, .. } => format!(
            "there is no unit {unit:?}: expected ms, s, m (minutes), h, d or w, as in 1h30m"
        ),
        humantime::DurationError::NumberOverflow => "the number is too large".to_owned(),
        _ => "expected a number with its unit, such as 500ms, 30s, 5m or 1h30m".to_owned(),
    })?;
    match time > LONGEST {
        true => Err("longer than 100 years".to_owned()),
        false => Ok(time),
    }
}

/// Reads the time between repeats. With an average month, each would come on another day and at another hour.
pub fn interval(text: &str) -> Result<Duration, String> {
    if let Some(number) = months(text).filter(|_| from_iso(text.trim()).is_none()) {
        return Err(format!(
            "`M` could be minutes or months: write {number}m for minutes, or use --cron, as in --cron @monthly"
        ));
    }
    let time = parse(text)?;
    if has_calendar_unit(text) {
        return Err("months and years differ in length: write --cron @monthly, --cron @yearly, or days as in 30d".to_owned());
    }
    Ok(time)
}

/// Whether it has months or years, which differ in length.
pub fn has_calendar_unit(text: &str) -> bool {
    let plain = from_iso(text.trim()).unwrap_or_else(|| text.to_lowercase());
    plain
        .split(|char: char| !char.is_alphabetic())
        .any(|unit| unit.starts_with("mo") || unit.starts_with('y'))
}

/// Reads a duration with bounds. They are durations too, and an error names them as they are written.
pub fn within(
    least: &'static str,
    most: &'static str,
) -> impl Fn(&str) -> Result<Duration, String> + Clone {
    move |text| {
        let time = parse(text)?;
        // The broker counts in milliseconds, and parts of one are rounded up.
        let counted = time.as_nanos().div_ceil(1_000_000);
        match (parse(least)?.as_millis()..=parse(most)?.as_millis()).contains(&counted) {
            true => Ok(time),
            false => Err(format!("expected {least} to {most}")),
        }
    }
}

/// An ISO 8601 duration in the words of the library. There `M` has one meaning: minutes behind the `T`, months before it.
fn from_iso(text: &str) -> Option<String> {
    let parts = text.strip_prefix(['P', 'p'])?;
    let (date, time) = parts.split_once(['T', 't']).unwrap_or((parts, ""));
    let of_date = [('y', "years "), ('m', "months "), ('w', "weeks "), ('d', "days ")];
    let of_time = [('h', "h "), ('m', "m "), ('s', "s ")];
    let mut plain = String::new();
    for (part, units) in [(date, &of_date[..]), (time, &of_time)] {
        for char in part.chars() {
            match units.iter().find(|(unit, _)| unit.eq_ignore_ascii_case(&char)) {
                Some((_, unit)) => plain += unit,
                None if char.is_ascii_digit() || char == '.' => plain.push(char),
                None => return None,
            }
        }
    }
    Some(plain).filter(|plain| !plain.is_empty())
}

/// The number before a single `M`, which the library reads as months and most people write for minutes.
fn months(text: &str) -> Option<&str> {
    let (before, _) = text
        .split_once('M')
        .filter(|(_, after)| !after.starts_with(|next: char| next.is_alphabetic()))?;
    let number = before.trim_end();
    let is_number = |char: char| char.is_ascii_digit() || char == '.';
    let number = &number[number.trim_end_matches(is_number).len()..];
    (!number.is_empty()).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_people_mean_them() {
        for (text, millis) in [
            ("0s", 0),
            ("250ms", 250),
            ("5m", 300_000),
            ("5min", 300_000),
            ("1h30m", 5_400_000),
            ("1.5h", 5_400_000),
            (" 2 days ", 172_800_000),
            ("5H", 18_000_000),
            ("2D", 172_800_000),
            ("250MS", 250),
            ("5 Min", 300_000),
            ("PT5M", 300_000),
            ("pt1h30m", 5_400_000),
            ("P1DT0.5S", 86_400_500),
            ("P1M", 2_630_016_000),
            ("1month", 2_630_016_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn what_could_mean_two_things_is_refused_with_both() {
        for (text, number) in
            [("5M", "5"), ("1h 30M", "30"), ("1.5M", "1.5"), ("5 M", "5"), ("5M30s", "5")]
        {
            let says = format!("write {number}m or {number}min for minutes, {number}months");
            assert!(parse(text).unwrap_err().contains(&says), "{text}: {:?}", parse(text));
        }
    }

    #[test]
    fn what_is_no_duration_is_told_with_what_to_write() {
        for (text, says) in [
            ("30", "write 30s for seconds"),
            ("5mo", "there is no unit \"mo\""),
            ("P5", "write 5s for seconds"),
            ("P", "such as 500ms"),
            ("P1H", "such as 500ms"),
            ("PT", "such as 500ms"),
            ("", "such as 500ms"),
            ("soon", "such as 500ms"),
            ("-5s", "such as 500ms"),
            ("1,5h", "such as 500ms"),
            ("101years", "longer than 100 years"),
            ("99999999999999999999s", "too large"),
            ("999999999999999y", "too large"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(says), "{text}: {error}");
        }
    }

    #[test]
    fn a_bound_is_named_as_people_write_it() {
        let lease = within("100ms", "12h");
        assert_eq!(lease("100ms"), Ok(Duration::from_millis(100)));
        assert_eq!(lease("12h"), Ok(Duration::from_secs(43_200)));
        for text in ["0s", "99ms", "12h1ms", "13h"] {
            assert_eq!(lease(text), Err("expected 100ms to 12h".to_owned()), "{text}");
        }
        assert!(lease("5M").unwrap_err().contains("minutes or months"));
        // It is rounded up, as the client does it.
        assert_eq!(within("1ms", "365d")("1us"), Ok(Duration::from_micros(1)));
    }
}

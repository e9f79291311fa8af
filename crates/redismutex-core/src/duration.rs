//! The one parser of durations, for command-line flags and URL parameters.

use crate::LONGEST;
use std::time::Duration;

const EXAMPLES: &str = "write it like 30, 2.5, 500ms, 30s, 5min or 1h30m";

/// Parses a duration as people type it: `30`, `2.5`, `500ms`, `5min`, `1h 30m`, `1w`. A number
/// alone is seconds.
///
/// # Errors
/// The cause and the remedy. It never quotes `text`, which may be part of a mistyped secret.
pub fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    let text = text.trim();
    let seconds = number(text).or_else(|_| sum_of_parts(text))?;
    let duration = Duration::try_from_secs_f64(seconds).ok();
    duration.filter(|duration| *duration <= LONGEST).ok_or("ten years (3650d) at most")
}

fn sum_of_parts(mut rest: &str) -> Result<f64, &'static str> {
    let mut seconds = 0.0;
    loop {
        let (digits, tail) = rest.split_at(rest.find(char::is_alphabetic).unwrap_or(rest.len()));
        let unit_end = tail.find(|it: char| !it.is_alphabetic()).unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(unit_end);
        seconds += number(digits.trim())? * seconds_per(unit)?;
        if tail.is_empty() {
            return Ok(seconds);
        }
        rest = tail;
    }
}

fn number(text: &str) -> Result<f64, &'static str> {
    match text.parse::<f64>() {
        Ok(number) if number < 0.0 => Err("a time cannot be negative"),
        Ok(number) if number.is_finite() => Ok(number),
        _ => Err(EXAMPLES),
    }
}

/// Months and years are not accepted, because their length varies. Nor are capital letters, because
/// `M` means months in some tools and minutes in others.
fn seconds_per(unit: &str) -> Result<f64, &'static str> {
    Ok(match unit {
        "ms" | "msec" | "millis" | "millisecond" | "milliseconds" => 0.001,
        "s" | "sec" | "secs" | "second" | "seconds" => 1.0,
        "m" | "min" | "mins" | "minute" | "minutes" => 60.0,
        "h" | "hr" | "hrs" | "hour" | "hours" => 3600.0,
        "d" | "day" | "days" => 86_400.0,
        "w" | "week" | "weeks" => 604_800.0,
        "" => return Err("a unit is missing after the last number: use ms, s, m, h, d or w"),
        _ => return Err("unknown unit: use ms, s, m, h, d or w"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn durations_are_read_as_typed() {
        for (text, millis) in [
            ("30", 30_000),
            ("0.25", 250),
            (".5s", 500),
            ("+5.", 5000),
            ("1e3", 1_000_000),
            ("500ms", 500),
            ("1m0.5s", 60_500),
            ("30m1h", 5_400_000),
            ("1.5d", 129_600_000),
            ("5min", 300_000),
            ("1h 30m", 5_400_000),
            ("2 hours", 7_200_000),
            ("1w", 604_800_000),
            ("30s\r\n", 30_000),
            ("3650d", 315_360_000_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text:?}");
        }
    }

    #[test]
    fn ambiguous_and_impossible_durations_are_refused() {
        let texts = ["", "h", "1h30", "1 30s", "1h-30m", "-1", "3x", "1M", "1,5h", "inf", "nan"];
        for text in texts.into_iter().chain(["3651d", "1e30"]) {
            assert!(parse_duration(text).is_err(), "{text:?}");
        }
    }

    const UNITS: [(&str, u64); 7] = [
        ("ms", 1),
        ("s", 1000),
        ("m", 60_000),
        ("min", 60_000),
        ("hours", 3_600_000),
        ("d", 86_400_000),
        ("w", 604_800_000),
    ];

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            cases: 2000,
            ..ProptestConfig::default()
        })]

        #[test]
        fn duration_is_the_sum_of_its_parts(
            parts in prop::collection::vec((0..100_u64, " ?", 0..UNITS.len(), " ?"), 1..5),
        ) {
            let (mut text, mut millis) = (String::new(), 0);
            for (count, before, unit, after) in parts {
                text += &format!("{count}{before}{}{after}", UNITS[unit].0);
                millis += count * UNITS[unit].1;
            }
            let error = parse_duration(&text).unwrap().abs_diff(Duration::from_millis(millis));
            prop_assert!(error < Duration::from_micros(1), "{text:?} is off by {error:?}");
        }

        #[test]
        fn bare_number_is_seconds(seconds in 0.0..3e8_f64) {
            let expected = Duration::from_secs_f64(seconds);
            prop_assert_eq!(parse_duration(&seconds.to_string()), Ok(expected));
        }

        #[test]
        fn any_text_is_refused_or_within_the_limit(text in "[0-9 .+emshdwµ-]{0,12}|\\PC{0,20}") {
            prop_assert!(parse_duration(&text).unwrap_or_default() <= LONGEST);
        }
    }
}

//! The schedule of a crontab line, in a time zone.
//!
//! `croner` finds the times. This module selects the options with which it follows crontab(5).

use crate::Error;
use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};
use redismutex_core::protocol::DuePeriod;

/// Far above any calendar or zone. Errors quote both, and parsing megabytes takes seconds.
const LONGEST_TEXT_BYTES: usize = 64 * 1024;

/// A crontab schedule in a time zone.
#[derive(Clone, Debug)]
pub(crate) struct Calendar {
    cron: Cron,
    /// `None` means UTC.
    zone: Option<TimeZone>,
}

impl Calendar {
    /// Parses the time fields of a crontab line, with an optional `CRON_TZ=ZONE` before them.
    pub(crate) fn parse(line: &str) -> Result<Self, Error> {
        check_length("crontab schedule", line)?;
        let invalid = |why: &dyn std::fmt::Display| {
            Error::config(format!("{line:?} is not a valid crontab schedule: {why}"))
        };
        let mut fields: Vec<&str> = line.split_whitespace().collect();
        let zone =
            fields.first().and_then(|it| it.strip_prefix("CRON_TZ=").or(it.strip_prefix("TZ=")));
        let zone = zone.map(|name| find_zone(name.trim_matches(['"', '\'']))).transpose()?;
        if zone.is_some() {
            fields.remove(0);
        }
        match fields[..] {
            [name] if name.eq_ignore_ascii_case("@midnight") => fields = vec!["@daily"],
            ["@reboot"] => return Err(invalid(&"@reboot names no time that hosts have in common")),
            _ => {}
        }
        let cron = parser_for(&fields).parse(&fields.join(" ")).map_err(|error| {
            foreign_form(&fields).map_or_else(|| invalid(&error), |remedy| invalid(&remedy))
        })?;
        Ok(Self { cron, zone })
    }

    pub(crate) fn set_zone(&mut self, name: &str) -> Result<(), Error> {
        let zone = find_zone(name)?;
        match self.zone.as_ref().and_then(TimeZone::iana_name) {
            Some(other) if zone.iana_name() != Some(other) => Err(Error::config(format!(
                "the schedule has two time zones, {other} and {name}: remove one"
            ))),
            _ => {
                self.zone = Some(zone);
                Ok(())
            }
        }
    }

    pub(crate) fn due_at(&self, now_ms: u64) -> Result<DuePeriod, Error> {
        let now = i64::try_from(now_ms / 1000).ok().and_then(|it| Timestamp::from_second(it).ok());
        let now = now.ok_or_else(|| Error::config("the server's clock shows no time"))?;
        let now = now.to_zoned_datetime(self.zone.clone().unwrap_or(TimeZone::UTC));
        let millis =
            |time: ZonedDateTime| u64::try_from(time.timestamp().as_millisecond()).unwrap_or(0);
        let next = self.cron.find_next_occurrence(&now, false).ok();
        let since = self.cron.find_previous_occurrence(&now, true).map_err(|_| {
            let line = self.cron.as_str();
            Error::config(match &next {
                Some(first) => format!(
                    "the calendar {line:?} has no time before now, its first is {}: leave out the \
                     year, or start it then",
                    first.timestamp()
                ),
                None => format!(
                    "the calendar {line:?} names a date that never comes, like 30 February: change \
                     the day or the month. For the last day of a month, write L"
                ),
            })
        })?;
        // A schedule with a year field may have no next occurrence.
        let next_ms = next.map_or(u64::MAX, millis);
        Ok(DuePeriod { since_ms: millis(since), next_ms })
    }
}

/// A parser that follows two rules of cron about fields that begin with `*`, such as `*/2`. If a
/// day field begins with `*`, both day fields must match; otherwise one is enough. If no time field
/// begins with `*`, the job runs exactly once even when daylight saving time skips or repeats its
/// time.
fn parser_for(fields: &[&str]) -> CronParser {
    let has_seconds = fields.len() > 5;
    let Some((time, [day, _, weekday, ..])) = fields.split_at_checked(2 + usize::from(has_seconds))
    else {
        return CronParser::new();
    };
    let is_star = |field: &&str| field.starts_with('*');
    let is_fixed = !time.iter().any(is_star);
    let rule = if is_fixed { FixedTimeRule::All } else { FixedTimeRule::NoWildcard };
    CronParser::builder()
        .dom_and_dow(is_star(day) || is_star(weekday))
        .fixed_time_rule(rule)
        .sloppy_ranges(true)
        .build()
}

/// The remedy for a refused line that has the syntax of another scheduler.
fn foreign_form(fields: &[&str]) -> Option<&'static str> {
    let first = fields.first()?;
    if *first == "@every" || first.starts_with("rate(") {
        return Some("give an interval as the period instead, as in --every 1h");
    }
    let is_of_aws = matches!(fields, [_, _, "?", _, _, _] | [_, _, _, _, "?", _]);
    (is_of_aws || first.starts_with("cron(")).then_some(
        "for a line of AWS, leave out the year, and write * for ? and names for the days of the \
         week, as in '0 12 * * MON'",
    )
}

/// The system's rules for the zone, or else the built-in ones. jiff itself falls back only if the
/// system has no zone at all, but Debian, for one, ships names like `US/Eastern` separately.
fn find_zone(name: &str) -> Result<TimeZone, Error> {
    check_length("time zone", name)?;
    let zone = TimeZone::get(name.trim()).or_else(|_| TimeZoneDatabase::bundled().get(name.trim()));
    zone.ok().filter(|zone| !zone.is_unknown()).ok_or_else(|| {
        Error::config(format!("{name:?} is not a time zone: use a name like America/New_York"))
    })
}

fn check_length(what: &str, text: &str) -> Result<(), Error> {
    if text.len() <= LONGEST_TEXT_BYTES {
        return Ok(());
    }
    Err(Error::config(format!(
        "the {what} is {} bytes long, more than {LONGEST_TEXT_BYTES}: check where it comes from",
        text.len()
    )))
}

#[cfg(test)]
mod property_tests;

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: u64 = 60_000;

    fn ms(time: &str) -> u64 {
        time.parse::<Timestamp>().unwrap().as_millisecond().try_into().unwrap()
    }

    fn last_due(line: &str, now: &str) -> u64 {
        Calendar::parse(line).unwrap().due_at(ms(now)).unwrap().since_ms
    }

    #[test]
    fn day_field_that_begins_with_a_star_makes_both_count() {
        let friday = "2026-12-25T12:00Z";
        for (line, due) in [
            ("0 0 */2 * 1", "2026-12-21T00:00Z"),
            ("0 0 0 */2 * MON", "2026-12-21T00:00Z"),
            ("0 0 1-7 * */7", "2026-12-06T00:00Z"),
            ("0 0 1-31/2 * 1", "2026-12-25T00:00Z"),
            ("0 0 1 * 4", "2026-12-24T00:00Z"),
            ("0 0 */7 * *", "2026-12-22T00:00Z"),
            ("0 0 * * 7", "2026-12-20T00:00Z"),
            ("@midnight", "2026-12-25T00:00Z"),
            ("@weekly\r\n", "2026-12-20T00:00Z"),
        ] {
            assert_eq!(last_due(line, friday), ms(due), "{line}");
        }
    }

    #[test]
    fn line_may_name_its_time_zone() {
        let line = "CRON_TZ=America/New_York 0 9 * * *";
        assert_eq!(last_due(line, "2026-12-25T20:00Z"), ms("2026-12-25T14:00Z"));
        assert_eq!(last_due(line, "2026-07-01T20:00Z"), ms("2026-07-01T13:00Z"));
        let line = "TZ=Asia/Kolkata @midnight";
        assert_eq!(last_due(line, "2026-07-01T20:00Z"), ms("2026-07-01T18:30Z"));
    }

    #[test]
    fn unknown_and_contradicting_time_zones_are_refused() {
        let error = Calendar::parse("CRON_TZ=New_York 0 9 * * *").unwrap_err().to_string();
        assert!(error.contains("\"New_York\" is not a time zone"), "{error}");
        let mut calendar = Calendar::parse("CRON_TZ=Europe/Berlin 0 9 * * *").unwrap();
        assert!(calendar.set_zone("Europe/Berlin").is_ok());
        assert!(calendar.set_zone("UTC").unwrap_err().to_string().contains("two time zones"));
    }

    /// The times at which cron starts a job, found minute by minute: a wildcard job whenever the
    /// wall clock matches, a fixed job whenever the wall clock first reaches or passes a match.
    fn starts(
        zone: &TimeZone,
        from: u64,
        is_fixed: bool,
        matches: fn(i64, i64) -> bool,
    ) -> Vec<u64> {
        let wall = |at: u64| {
            let at = Timestamp::from_millisecond(at.try_into().unwrap()).unwrap();
            (at.as_second() + i64::from(zone.to_offset(at).seconds())) / 60
        };
        let matches = |minute: i64| matches(minute / 60 % 24, minute % 60);
        let mut reached = wall(from);
        let minutes = (1..3 * 24 * 60).map(|minute| from + minute * MINUTE_MS);
        let is_start = |at: &u64| {
            let (before, now) = (reached, wall(*at));
            reached = reached.max(now);
            if is_fixed { (before + 1..=now).any(matches) } else { matches(now) }
        };
        minutes.filter(is_start).collect()
    }

    #[test]
    fn days_on_which_clocks_change_have_the_runs_of_cron() {
        type Line = (&'static str, bool, fn(i64, i64) -> bool);
        let lines: [Line; 8] = [
            ("30 2 * * *", true, |hour, minute| (hour, minute) == (2, 30)),
            ("30 1 * * *", true, |hour, minute| (hour, minute) == (1, 30)),
            ("@daily", true, |hour, minute| (hour, minute) == (0, 0)),
            ("15,45 0-3 * * *", true, |hour, minute| hour <= 3 && minute % 30 == 15),
            ("0 0-22/2 * * *", true, |hour, minute| hour % 2 == 0 && minute == 0),
            ("30 * * * *", false, |_, minute| minute == 30),
            ("0 */2 * * *", false, |hour, minute| hour % 2 == 0 && minute == 0),
            ("*/20 1,2 * * *", false, |hour, minute| (1..=2).contains(&hour) && minute % 20 == 0),
        ];
        // Havana changes at midnight, Lord Howe by half an hour.
        for name in ["America/New_York", "Europe/Berlin", "America/Havana", "Australia/Lord_Howe"] {
            let zone = find_zone(name).unwrap();
            for change in zone.following("2026-01-01T00:00Z".parse().unwrap()).take(2) {
                let change = u64::try_from(change.timestamp().as_millisecond()).unwrap();
                for (line, is_fixed, matches) in lines {
                    let calendar = Calendar::parse(&format!("CRON_TZ={name} {line}")).unwrap();
                    let starts = starts(&zone, change - 36 * 60 * MINUTE_MS, is_fixed, matches);
                    assert!(starts.len() >= 2);
                    for pair in starts.windows(2) {
                        let due = DuePeriod { since_ms: pair[0], next_ms: pair[1] };
                        let around = [change - 1, change, change + 20 * MINUTE_MS];
                        let around =
                            around.into_iter().filter(|at| (pair[0]..pair[1]).contains(at));
                        for now in around.chain([pair[0], pair[0] + 1500, pair[1] - 1]) {
                            assert_eq!(calendar.due_at(now).unwrap(), due, "{name} {line} {now}");
                        }
                    }
                }
            }
        }
    }
}

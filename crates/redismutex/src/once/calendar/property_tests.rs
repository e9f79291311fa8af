//! The periods of any calendar follow each other without a gap or an overlap.

use super::*;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

/// A field of a crontab line whose values are `low..=high`.
fn field(low: u8, high: u8) -> impl Strategy<Value = String> {
    (0..6, low..=high, low..=high, 1..=high).prop_map(|(form, one, other, step)| {
        let (first, last) = (one.min(other), one.max(other));
        match form {
            0 => "*".to_owned(),
            1 => format!("*/{step}"),
            2 => format!("{one}"),
            3 => format!("{one},{other}"),
            4 => format!("{first}-{last}"),
            _ => format!("{first}-{last}/{step}"),
        }
    })
}

/// Most lines are due daily, and many at night, so that they meet the changes of the clocks.
fn line() -> impl Strategy<Value = String> {
    let second = prop_oneof![3 => Just(String::new()), 1 => field(0, 59)];
    let hour = prop_oneof![field(0, 3), field(0, 23)];
    let day = prop_oneof![5 => field(1, 28), 1 => Just("L".to_owned())];
    let date = (day, field(1, 12), field(0, 6)).prop_map(|(d, m, w)| format!("{d} {m} {w}"));
    let date = prop_oneof![3 => Just("* * *".to_owned()), 1 => date];
    (second, field(0, 59), hour, date).prop_map(|(s, m, h, date)| format!("{s} {m} {h} {date}"))
}

fn zone() -> impl Strategy<Value = String> {
    let database = TimeZoneDatabase::bundled();
    let mut all: Vec<_> = database.available().map(|name| name.to_string()).collect();
    all.retain(|name| find_zone(name).is_ok());
    all.sort();
    // These change at midnight, by half an hour, by two hours, and by a whole day.
    let unusual = ["America/Havana", "Australia/Lord_Howe", "Antarctica/Troll", "Pacific/Apia"];
    prop_oneof![select(all), select(unusual.map(String::from).to_vec())]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1000,
        rng_seed: RngSeed::Fixed(6379),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn periods_contain_the_time_and_are_adjacent(
        line in line(),
        zone in zone(),
        // From 2010 to 2040.
        second in 1_262_304_000..2_208_988_800_i64,
        offset_ms in prop_oneof![-7_200_000..7_200_000_i64, -90_000_000..90_000_000_i64],
    ) {
        let calendar = Calendar::parse(&format!("CRON_TZ={zone} {line}")).unwrap();
        let (zone, time) = (find_zone(&zone).unwrap(), Timestamp::from_second(second).unwrap());
        let change = zone.following(time).next().map_or(time, |it| it.timestamp());
        let now = u64::try_from(change.as_millisecond() + offset_ms).unwrap();
        let due_at = |ms| calendar.due_at(ms).unwrap();

        let due = due_at(now);
        prop_assert!((due.since_ms..due.next_ms).contains(&now), "{due:?} at {now}");
        prop_assert_eq!(due_at(due.since_ms), due, "at {}", now);
        prop_assert_eq!(due_at(due.next_ms - 1), due, "at {}", now);
        prop_assert_eq!(due_at(due.since_ms - 1).next_ms, due.since_ms, "at {}", now);
        prop_assert_eq!(due_at(due.next_ms).since_ms, due.next_ms, "at {}", now);
    }
}

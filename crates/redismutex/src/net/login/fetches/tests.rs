use super::*;
use Lane::{Background, Callers};

fn at(ms: u64) -> Instant {
    Instant(0) + Duration::from_millis(ms)
}

fn token(password: &str) -> Result<Login, String> {
    Ok(Login { user: None, password: Some(password.into()) })
}

fn wait(fetches: &Fetches, lane: Lane, ms: u64) -> Wait {
    fetches.wait(lane, true, Duration::from_secs(5), at(ms))
}

fn step(fetches: &mut Fetches, wait: &mut Wait, ms: u64) -> String {
    match fetches.step(wait, at(ms)) {
        Step::Done(Ok((_, login))) => login.password.unwrap(),
        Step::Done(Err(Failure::OfSource(why))) => why,
        Step::Done(Err(Failure::TimedOut)) => "timed out".into(),
        Step::Start(number) => format!("start {number}"),
        Step::WaitUntil(when) => format!("wait until {}", at(0).until(when).as_millis()),
    }
}

/// The first step of a new connection.
fn connect(fetches: &mut Fetches, ms: u64) -> String {
    let mut wait = wait(fetches, Callers, ms);
    step(fetches, &mut wait, ms)
}

#[test]
fn answer_is_reused_for_a_second_unless_it_is_refused() {
    let fetches = &mut Fetches::default();
    assert_eq!(connect(fetches, 0), "start 1");
    fetches.on_ended(1, token("one"), at(100));
    assert_eq!(connect(fetches, 1099), "one");
    assert_eq!(connect(fetches, 1100), "start 2");
    fetches.on_ended(2, token("two"), at(1200));
    fetches.on_refused(1);
    assert_eq!(connect(fetches, 1200), "two");
    fetches.on_refused(2);
    assert_eq!(connect(fetches, 1200), "start 3");
}

#[test]
fn error_is_reused_from_the_second_in_a_row() {
    let fetches = &mut Fetches::default();
    for number in [1, 2] {
        assert_eq!(connect(fetches, 0), format!("start {number}"));
        fetches.on_ended(number, Err("sealed".into()), at(0));
    }
    assert_eq!(connect(fetches, 999), "sealed");
    assert_eq!(connect(fetches, 1000), "start 3");
}

/// A holder has to reach a restarted server within 3 s, so its retries must reach the source.
#[test]
fn renewal_reuses_no_error() {
    let fetches = &mut Fetches::default();
    for number in 1..=3 {
        let renewal = &mut wait(fetches, Background, 0);
        assert_eq!(step(fetches, renewal, 0), format!("start {number}"));
        fetches.on_ended(number, Err("sealed".into()), at(0));
    }
}

#[test]
fn late_answer_serves_a_later_wait_and_a_late_error_does_not() {
    for (outcome, expected) in [(token("late"), "late"), (Err("x".into()), "wait until 10000")] {
        let fetches = &mut Fetches::default();
        assert_eq!(connect(fetches, 0), "start 1");
        let joined = &mut wait(fetches, Callers, 4000);
        assert_eq!(step(fetches, joined, 4000), "wait until 5000");
        assert_eq!(step(fetches, joined, 5000), "timed out");
        assert!(fetches.is_overdue(at(7999)) && !fetches.is_overdue(at(8000)));
        let later = &mut wait(fetches, Callers, 5000);
        assert_eq!(step(fetches, later, 5000), "start 2");
        fetches.on_ended(1, outcome, at(6000));
        assert_eq!(step(fetches, later, 6000), expected);
    }
}

#[test]
fn late_answer_never_replaces_a_newer_one() {
    let fetches = &mut Fetches::default();
    assert_eq!([0, 5000].map(|ms| connect(fetches, ms)), ["start 1", "start 2"]);
    fetches.on_ended(2, token("new"), at(5100));
    fetches.on_ended(1, token("old"), at(5200));
    assert_eq!(connect(fetches, 5300), "new");
    assert_eq!(connect(fetches, 6100), "start 3");
}

#[test]
fn other_lane_leaves_a_hung_fetch_within_a_second() {
    let fetches = &mut Fetches::default();
    let first = &mut wait(fetches, Callers, 0);
    assert_eq!(step(fetches, first, 0), "start 1");
    let other = &mut wait(fetches, Background, 10);
    assert_eq!(step(fetches, other, 10), "wait until 800");
    assert_eq!(step(fetches, other, 800), "start 2");
    fetches.on_ended(2, token("two"), at(1010));
    assert_eq!(step(fetches, first, 1010), "two");
    assert_eq!(connect(fetches, 3000), "start 3", "the answer of the first would be dropped");
}

#[test]
fn refused_login_is_not_replaced_by_an_older_fetch() {
    let fetches = &mut Fetches::default();
    assert_eq!(connect(fetches, 0), "start 1");
    let again = &mut wait(fetches, Callers, 10);
    again.accept_only_from(2);
    assert_eq!(step(fetches, again, 10), "start 2");
    fetches.on_ended(1, token("one"), at(20));
    assert_eq!(step(fetches, again, 20), "wait until 5010");
}

#[test]
fn unshared_wait_starts_its_own_fetch_once_there_is_room() {
    let fetches = &mut Fetches::default();
    let unshared = |fetches: &Fetches| fetches.wait(Callers, false, Duration::from_secs(5), at(0));
    for number in 1..=MAX_THREADS {
        let wait = &mut unshared(fetches);
        assert_eq!(step(fetches, wait, 0), format!("start {number}"));
    }
    let last = &mut unshared(fetches);
    assert_eq!(step(fetches, last, 0), "wait until 5000");
    fetches.on_ended(1, token("one"), at(1));
    assert_eq!(step(fetches, last, 1), format!("start {}", MAX_THREADS + 1));
}

/// Further fetches piled up at a slow source, and each token replaced the one that was on its way.
#[test]
fn attempt_starts_at_most_one_fetch() {
    let fetches = &mut Fetches::default();
    let renewal = &mut wait(fetches, Background, 0);
    assert_eq!(step(fetches, renewal, 0), "start 1");
    assert_eq!(step(fetches, renewal, 800), "wait until 5000");
}

#[test]
fn spare_attempt_leaves_a_hung_fetch_and_both_take_the_first_outcome() {
    for (number, outcome) in [(1, token("it")), (2, token("it")), (1, Err("it".into()))] {
        let fetches = &mut Fetches::default();
        let first = &mut wait(fetches, Background, 0);
        assert_eq!(step(fetches, first, 0), "start 1");
        let spare = &mut wait(fetches, Background, 750);
        assert_eq!(step(fetches, spare, 750), "wait until 800");
        assert_eq!(step(fetches, spare, 800), "start 2");
        fetches.on_ended(number, outcome, at(1500));
        assert_eq!(step(fetches, first, 1500), "it");
        assert_eq!(step(fetches, spare, 1500), "it");
    }
}

/// When the fetches start, if a new attempt to connect begins every 100 ms and no fetch ends.
fn starts_in_hang(fetches: &mut Fetches, lane: Lane, span: std::ops::Range<u64>) -> Vec<u64> {
    let starts_fetch = |ms: &u64| {
        let mut attempt = wait(fetches, lane, *ms);
        matches!(fetches.step(&mut attempt, at(*ms)), Step::Start(_))
    };
    span.step_by(100).filter(starts_fetch).collect()
}

#[test]
fn healed_source_is_found_within_a_tenth_of_its_hang() {
    for (lane, shortest) in [(Background, 800), (Callers, 5000)] {
        let starts = starts_in_hang(&mut Fetches::default(), lane, 0..600_000);
        assert!(starts.last().unwrap() >= &570_000, "{starts:?}");
        for pair in starts.windows(2) {
            let interval = (pair[0] / 10).clamp(shortest, 30_000);
            assert!((interval..=interval + 100).contains(&(pair[1] - pair[0])), "{pair:?}");
        }
    }
}

#[test]
fn threads_of_an_earlier_hang_do_not_slow_a_later_one() {
    let fetches = &mut Fetches::default();
    starts_in_hang(fetches, Background, 0..60_000);
    fetches.on_ended(fetches.last_number, token("healed"), at(60_000));
    assert_eq!(starts_in_hang(fetches, Background, 70_000..72_000), [70_000, 70_800, 71_600]);
}

#[test]
fn hung_source_takes_a_bounded_number_of_threads() {
    let starts = starts_in_hang(&mut Fetches::default(), Background, 0..3_600_000);
    assert_eq!(starts.len(), MAX_THREADS);
    assert!(starts[MAX_THREADS - 1] > 600_000, "{starts:?}");
}

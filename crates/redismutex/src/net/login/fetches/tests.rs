use super::*;
use Purpose::{Calls, Leases, Unshared, Visit};

fn at(ms: u64) -> Instant {
    Instant(0) + Duration::from_millis(ms)
}

fn token(password: &str) -> Result<Login, String> {
    Ok(Login { user: None, password: Some(password.into()) })
}

fn wait(fetches: &Fetches, purpose: Purpose, ms: u64) -> Wait {
    fetches.wait(purpose, Duration::from_secs(5), at(ms))
}

fn step(fetches: &mut Fetches, wait: &mut Wait, ms: u64) -> String {
    match fetches.step(wait, at(ms)) {
        Step::Done(Ok(login)) => login.password.unwrap(),
        Step::Done(Err(Failure::OfSource(why))) => why,
        Step::Done(Err(Failure::TimedOut(_))) => "timed out".into(),
        Step::Start(number) => format!("start {number}"),
        Step::WaitUntil(when) => format!("wait until {}", at(0).until(when).as_millis()),
    }
}

/// The first step of a new connection.
fn connect(fetches: &mut Fetches, purpose: Purpose, ms: u64) -> String {
    let mut wait = wait(fetches, purpose, ms);
    step(fetches, &mut wait, ms)
}

/// Ends a fetch that has taken no time.
fn end(fetches: &mut Fetches, number: FetchNumber, outcome: Result<Login, String>, ms: u64) {
    fetches.on_ended(number, outcome, at(ms), at(ms));
}

/// A source that has answered "one" at once.
fn answered() -> Fetches {
    let mut fetches = Fetches::default();
    assert_eq!(connect(&mut fetches, Calls, 0), "start 1");
    end(&mut fetches, 1, token("one"), 0);
    fetches
}

#[test]
fn answer_is_reused_for_a_second() {
    for purpose in [Calls, Leases] {
        let fetches = &mut answered();
        assert_eq!(connect(fetches, purpose, 999), "one");
        assert_eq!(connect(fetches, purpose, 1000), "start 2");
    }
}

#[test]
fn visit_reuses_an_answer_until_that_is_refused() {
    let fetches = &mut answered();
    let visit = &mut wait(fetches, Visit, 3_600_000);
    assert_eq!(step(fetches, visit, 3_600_000), "one");
    assert!(fetches.on_refused(visit, at(3_600_000)));
    assert_eq!(step(fetches, visit, 3_600_000), "start 2");
    assert_eq!(connect(fetches, Visit, 3_600_000), "wait until 3600800");
}

#[test]
fn refusal_by_one_voter_keeps_no_other_from_its_login() {
    let fetches = &mut Fetches::default();
    let [first, second] = &mut [(); 2].map(|()| wait(fetches, Calls, 0));
    assert_eq!(step(fetches, first, 0), "start 1");
    end(fetches, 1, token("one"), 10);
    assert_eq!(step(fetches, first, 10), "one");
    assert!(!fetches.on_refused(first, at(10)), "no login could be newer");
    assert_eq!(step(fetches, second, 10), "one");
    assert_eq!(connect(fetches, Calls, 10), "start 2");
}

#[test]
fn attempt_tries_at_most_three_logins() {
    let fetches = &mut answered();
    let attempt = &mut wait(fetches, Calls, 0);
    for (number, goes_on) in [(2, true), (3, true), (4, false)] {
        assert_eq!(step(fetches, attempt, 0), "one");
        assert_eq!(connect(fetches, Unshared, 0), format!("start {number}"));
        assert_eq!(fetches.on_refused(attempt, at(0)), goes_on);
        end(fetches, number, token("one"), 0);
    }
}

#[test]
fn callers_reuse_an_error_from_the_second_in_a_row() {
    let fetches = &mut Fetches::default();
    for number in [1, 2] {
        assert_eq!(connect(fetches, Calls, 0), format!("start {number}"));
        end(fetches, number, Err("sealed".into()), 0);
    }
    assert_eq!(connect(fetches, Calls, 999), "sealed");
    assert_eq!(connect(fetches, Calls, 1000), "start 3");
}

#[test]
fn holder_reuses_no_error() {
    let fetches = &mut Fetches::default();
    for number in 1..=3 {
        assert_eq!(connect(fetches, Leases, 0), format!("start {number}"));
        end(fetches, number, Err("sealed".into()), 0);
    }
}

#[test]
fn late_answer_serves_a_later_wait_and_a_late_error_does_not() {
    for (outcome, expected) in [(token("late"), "late"), (Err("x".into()), "wait until 10000")] {
        let fetches = &mut Fetches::default();
        let first = &mut wait(fetches, Calls, 0);
        assert_eq!(step(fetches, first, 0), "start 1");
        assert_eq!(step(fetches, first, 5000), "timed out");
        assert!(wait(fetches, Calls, 7999).is_overdue && !wait(fetches, Calls, 8000).is_overdue);
        let later = &mut wait(fetches, Calls, 5000);
        assert_eq!(step(fetches, later, 5000), "start 2");
        end(fetches, 1, outcome, 6000);
        assert_eq!(step(fetches, later, 6000), expected);
    }
}

#[test]
fn late_answer_never_replaces_a_newer_one() {
    let fetches = &mut Fetches::default();
    assert_eq!([0, 5000].map(|ms| connect(fetches, Calls, ms)), ["start 1", "start 2"]);
    end(fetches, 2, token("new"), 5100);
    end(fetches, 1, token("old"), 5200);
    assert_eq!(connect(fetches, Calls, 5300), "new");
}

#[test]
fn waits_for_a_hung_fetch_take_the_first_outcome() {
    for (number, outcome) in [(2, token("it")), (3, token("it")), (2, Err("it".into()))] {
        let fetches = &mut answered();
        let first = &mut wait(fetches, Leases, 1000);
        assert_eq!(step(fetches, first, 1000), "start 2");
        let second = &mut wait(fetches, Calls, 1750);
        assert_eq!(step(fetches, second, 1750), "wait until 1800");
        assert_eq!(step(fetches, second, 1800), "start 3");
        assert_eq!(step(fetches, first, 1800), "wait until 3400");
        end(fetches, number, outcome, 2500);
        assert_eq!(step(fetches, first, 2500), "it");
        assert_eq!(step(fetches, second, 2500), "it");
    }
}

#[test]
fn hung_calls_do_not_count_once_a_later_one_has_ended() {
    let fetches = &mut answered();
    for round in 1..=1000 {
        let (ms, hung) = (round * 10_000, round * 2);
        assert_eq!(connect(fetches, Leases, ms), format!("start {hung}"));
        assert_eq!(connect(fetches, Leases, ms + 800), format!("start {}", hung + 1));
        assert_eq!(fetches.unanswered(), 2);
        end(fetches, hung + 1, token("healed"), ms + 800);
    }
}

#[test]
fn unshared_wait_starts_its_own_fetch_once_there_is_room() {
    let fetches = &mut Fetches::default();
    for number in 1..=MAX_BURST {
        assert_eq!(connect(fetches, Unshared, 0), format!("start {number}"));
    }
    let last = &mut wait(fetches, Unshared, 0);
    assert_eq!(step(fetches, last, 0), "wait until 5000");
    end(fetches, 1, token("one"), 1);
    assert_eq!(step(fetches, last, 1), format!("start {}", MAX_BURST + 1));
}

//! The table of sources. Each is tried, in virtual time, for a holder and for a new call.

use super::*;

const LIMIT: Duration = Duration::from_secs(5);
const TICK_MS: u64 = 10;
/// A holder begins another attempt to connect this often, while the earlier ones go on.
const SPARE_INTERVAL_MS: u64 = 750;
/// Callers share one attempt, and begin the next this long after it has failed.
const RETRY_INTERVAL_MS: u64 = 500;
const HOUR_MS: u64 = 3_600_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    /// Each call takes its time, whatever the others do.
    Waits,
    /// The calls share one CPU.
    Computes,
    /// Each call begins by making the server refuse all earlier tokens.
    Replaces,
}

#[derive(Clone, Copy, Debug)]
enum Trouble {
    None,
    /// The calls that begin within so many ms never return.
    Hangs(u64),
    /// The calls that begin within so many ms fail.
    Fails(u64),
}

#[derive(Clone, Copy, Debug)]
struct Source {
    kind: Kind,
    /// How long its last answer has taken, if it has given one.
    took_ms: Option<u64>,
    takes_ms: u64,
    trouble: Trouble,
}

struct Call {
    number: FetchNumber,
    begun_ms: u64,
    work_ms: f64,
}

/// The ms until a login has worked, and how many calls of the source that has cost.
#[derive(Debug)]
struct Cost {
    ms: u64,
    calls: u64,
}

fn at(ms: u64) -> Instant {
    Instant(0) + Duration::from_secs(60) + Duration::from_millis(ms)
}

fn token(number: FetchNumber) -> Login {
    Login { user: None, password: Some(number.to_string()) }
}

impl Source {
    fn history(self) -> Fetches {
        let mut fetches = Fetches::default();
        if let Some(took_ms) = self.took_ms {
            let begun = Instant(0);
            fetches.step(&mut fetches.wait(Purpose::Calls, LIMIT, begun), begun);
            fetches.on_ended(1, Ok(token(1)), begun, begun + Duration::from_millis(took_ms));
        }
        fetches
    }

    /// Advances `calls` by one tick, and reports those that end.
    fn work(self, calls: &mut Vec<Call>, fetches: &mut Fetches, ms: u64) {
        let sharers = if self.kind == Kind::Computes { calls.len() } else { 1 };
        calls.iter_mut().for_each(|call| call.work_ms += TICK_MS as f64 / sharers as f64);
        for call in calls.extract_if(.., |call| call.work_ms >= self.takes_ms as f64) {
            let outcome = match self.trouble {
                Trouble::Fails(until) if call.begun_ms < until => Err("sealed".into()),
                _ => Ok(token(call.number)),
            };
            fetches.on_ended(call.number, outcome, at(call.begun_ms), at(ms));
        }
    }

    fn connect(self, purpose: Purpose) -> Cost {
        let mut fetches = self.history();
        let earlier_calls = fetches.last_number;
        let mut calls = Vec::new();
        let mut attempts = Vec::new();
        let mut next_attempt_ms = 0;
        for ms in (0..5 * HOUR_MS).step_by(TICK_MS as usize) {
            self.work(&mut calls, &mut fetches, ms);
            if ms >= next_attempt_ms && (attempts.is_empty() || purpose == Purpose::Leases) {
                attempts.push(fetches.wait(purpose, LIMIT, at(ms)));
                next_attempt_ms = ms + SPARE_INTERVAL_MS;
            }
            let mut is_connected = false;
            attempts.retain_mut(|wait| match fetches.step(wait, at(ms)) {
                Step::WaitUntil(_) => true,
                Step::Start(number) => {
                    if !matches!(self.trouble, Trouble::Hangs(until) if ms < until) {
                        calls.push(Call { number, begun_ms: ms, work_ms: 0.0 });
                    }
                    true
                }
                Step::Done(Ok(login)) => {
                    is_connected |=
                        self.kind != Kind::Replaces || login == token(fetches.last_number);
                    !is_connected && fetches.on_refused(wait, at(ms))
                }
                Step::Done(Err(_)) => {
                    next_attempt_ms = next_attempt_ms.min(ms + RETRY_INTERVAL_MS);
                    false
                }
            });
            if is_connected {
                return Cost { ms, calls: fetches.last_number - earlier_calls };
            }
        }
        panic!("{self:?} has given no login for {purpose:?}");
    }
}

/// Asserts the same bounds for a holder and for a new call.
#[track_caller]
fn check(source: Source, most: &Cost) {
    for purpose in [Purpose::Leases, Purpose::Calls] {
        let cost = source.connect(purpose);
        assert!(cost.ms <= most.ms, "{source:?}, {purpose:?}: {cost:?}");
        assert!(cost.calls <= most.calls, "{source:?}, {purpose:?}: {cost:?}");
    }
}

const KINDS: [Kind; 3] = [Kind::Waits, Kind::Computes, Kind::Replaces];

fn steady(kind: Kind, takes_ms: u64) -> Source {
    Source { kind, took_ms: Some(takes_ms), takes_ms, trouble: Trouble::None }
}

#[test]
fn steady_source_is_called_once() {
    for kind in KINDS {
        for takes_ms in [10, 790, 1000, 1500, 4000, 7000, 20_000] {
            check(steady(kind, takes_ms), &Cost { ms: takes_ms, calls: 1 });
        }
    }
}

#[test]
fn new_source_is_called_once_within_the_time_limit() {
    for kind in KINDS {
        for takes_ms in [10, 1500, 4990] {
            let source = Source { took_ms: None, ..steady(kind, takes_ms) };
            check(source, &Cost { ms: takes_ms, calls: 1 });
        }
    }
}

#[test]
fn new_source_beyond_the_time_limit_gives_a_login() {
    for kind in KINDS {
        let source = Source { took_ms: None, ..steady(kind, 7000) };
        check(source, &Cost { ms: 13_000, calls: 2 });
    }
}

/// A tool answers from its cache until the token expires, and that is when connections break.
#[test]
fn fast_source_that_turns_slow_gives_a_login_within_half_a_default_lease() {
    for kind in KINDS {
        for (takes_ms, most) in
            [(1500, Cost { ms: 2400, calls: 2 }), (4000, Cost { ms: 14_000, calls: 6 })]
        {
            check(Source { took_ms: Some(10), ..steady(kind, takes_ms) }, &most);
        }
    }
}

#[test]
fn call_that_hangs_once_costs_twice_the_usual_time_or_800_ms() {
    for kind in KINDS {
        for (takes_ms, ms) in [(10, 810), (1500, 4500), (4000, 12_000)] {
            let source = Source { trouble: Trouble::Hangs(1), ..steady(kind, takes_ms) };
            check(source, &Cost { ms: ms + RETRY_INTERVAL_MS * u64::from(ms > 5000), calls: 2 });
        }
    }
}

#[test]
fn source_that_hangs_is_called_ever_more_rarely_and_is_still_found() {
    for took_ms in [None, Some(10), Some(4000)] {
        for (hangs_ms, most) in [
            (HOUR_MS / 4, Cost { ms: 26_000, calls: 60 }),
            (HOUR_MS, Cost { ms: 400_000, calls: 80 }),
            (4 * HOUR_MS, Cost { ms: 900_000, calls: 100 }),
        ] {
            let trouble = Trouble::Hangs(hangs_ms);
            let source = Source { took_ms, trouble, ..steady(Kind::Waits, 10) };
            check(source, &Cost { ms: hangs_ms + most.ms, ..most });
        }
    }
}

#[test]
fn failing_source_is_called_once_for_each_attempt_and_found_within_a_second() {
    for kind in KINDS {
        let source = Source { trouble: Trouble::Fails(60_000), ..steady(kind, 10) };
        check(source, &Cost { ms: 61_000, calls: 60_000 / RETRY_INTERVAL_MS + 1 });
    }
}

#[test]
fn slow_source_that_fails_is_never_called_twice_at_once() {
    let source = Source { trouble: Trouble::Fails(60_000), ..steady(Kind::Computes, 4000) };
    check(source, &Cost { ms: 69_000, calls: 16 });
}

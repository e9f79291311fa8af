//! The check of the order of our own mutexes is on in the tests, and no violation can be caught.

#![cfg(all(unix, debug_assertions))]

use redismutex_core::sync::{Mutex, lock, may_enter_python, may_wake, rank, try_lock};
use redismutex_testkit::{PATIENCE, child};
use std::{fs, panic};

type Step = fn(&dyn Fn());

/// Each step runs its argument while it holds a mutex. They stand in the order of their ranks.
const MUTEXES: [(&str, Step); 4] = [
    ("around Python", hold::<{ rank::AROUND_PYTHON }>),
    ("front end", hold::<{ rank::FRONT_END }>),
    ("buffer", hold::<{ rank::BUFFER }>),
    ("leaf", hold::<{ rank::LEAF }>),
];
const OTHER_STEPS: [(&str, Step); 3] = [
    ("GIL", |_| may_enter_python()),
    ("wake-up", |_| may_wake()),
    ("tried leaf", |inner| try_lock(&Mutex::<()>::new(())).map(|_held| inner()).unwrap()),
];

fn hold<const RANK: rank::Rank>(inner: &dyn Fn()) {
    let mutex = Mutex::<(), RANK>::new(());
    let _held = lock(&mutex);
    inner();
}

#[test]
#[ignore = "runs in a child process"]
fn worker() {
    let Some(role) = child::role() else { return };
    let no_core = rustix::process::Rlimit { current: Some(0), maximum: Some(0) };
    rustix::process::setrlimit(rustix::process::Resource::Core, no_core).unwrap();
    let step = |name| MUTEXES.iter().chain(&OTHER_STEPS).find(|it| it.0 == name).unwrap().1;
    let (outer, inner) = role.split_once('/').unwrap();
    // As the watchdog does.
    let _ = panic::catch_unwind(|| step(outer)(&|| step(inner)(&|| ())));
}

fn is_allowed(outer: &str, inner: &str) -> bool {
    let file = tempfile::NamedTempFile::new().unwrap();
    let variables = [("LOCK_ORDER_REPORTS", file.path().to_str().unwrap())];
    let process = child::spawn("lock_order::worker", &format!("{outer}/{inner}"), &variables);
    let has_passed = process.wait(PATIENCE).unwrap().success();
    let report = fs::read_to_string(file).unwrap();
    assert_eq!(report.contains("lock order violated"), !has_passed, "{outer}, {inner}: {report}");
    has_passed
}

#[test]
fn process_ends_unless_the_ranks_grow() {
    for (first, (outer, _)) in MUTEXES.into_iter().enumerate() {
        for (second, (inner, _)) in MUTEXES.into_iter().enumerate() {
            let expected = first < second || outer == "around Python";
            assert_eq!(is_allowed(outer, inner), expected, "{inner} under {outer}");
        }
    }
    assert!(!is_allowed("tried leaf", "buffer"));
}

#[test]
fn wake_ups_and_the_gil_count_as_mutexes() {
    assert_eq!(MUTEXES.map(|it| is_allowed(it.0, "wake-up")), [true, true, false, false]);
    assert_eq!(MUTEXES.map(|it| is_allowed(it.0, "GIL")), [true, false, false, false]);
}

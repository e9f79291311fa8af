//! The memory and the CPU time that an acquisition costs the client.

use redismutex::RedisMutex;
use redismutex_core::protocol::LockKeys;
use std::time::Instant;

/// Futures of callers grow by it, and are moved about.
#[test]
fn future_of_an_acquisition_is_small() {
    let mutex = RedisMutex::builder("redis://127.0.0.1:1").build().unwrap();
    let size = size_of_val(&mutex.acquire("key"));
    assert!(size <= 2048, "{size} bytes");
}

/// Its companions need a number that lies in its slot.
#[test]
fn key_with_a_brace_costs_little_more_than_a_plain_one() {
    let cost = |end: &str| {
        let names = || (0..10_000).map(|n| LockKeys::of(format!("key{n}{end}").as_bytes()));
        let time = || {
            let begun = Instant::now();
            assert!(names().all(|it| it.is_ok()));
            begun.elapsed()
        };
        // The first round fills the table of numbers.
        time();
        (0..3).map(|_| time()).min().unwrap()
    };
    let (plain, odd) = (cost(":"), cost("}"));
    assert!(odd < plain * 20, "{odd:?} and {plain:?}");
}

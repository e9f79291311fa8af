//! Subscribed waiters whose id carries a block time.

use super::{Bench, SECOND, START, US};
use redismutex_core::protocol::{Command, Share, waiter_entry};
use std::time::Duration;

/// The block time of every waiter is 5 s, and it is skipped a second after that.
const ID: u64 = 500_000_000_000_001;
const LIMIT: u64 = 6 * SECOND;

/// Runs `test` on a held lock, with the tokens of its holder and two waiters of one process: first
/// for mutexes, then for shares.
fn for_each_kind(test: impl Fn(&mut Bench, [&str; 3])) {
    for prefix in ["", "~share:1:1:"] {
        let tokens = ["holder", "first", "second"].map(|name| format!("{prefix}{name}"));
        assert_eq!(Share::of_token(&tokens[0]).is_some(), !prefix.is_empty());
        let mut bench = Bench::new();
        bench.machine.subscribe(b"process");
        asks(&mut bench, START, &tokens[0], 0);
        test(&mut bench, tokens.each_ref().map(String::as_str));
    }
}

pub(super) fn asks(bench: &mut Bench, now: u64, token: &str, ticket: u64) {
    bench.machine.set_time(now);
    let (expiry, window) = (Duration::from_secs(60), Duration::ZERO);
    let entry = Some(waiter_entry(expiry, Ok("process"), ID, token, "").into());
    let (token, label) = (token.into(), "".into());
    bench.run(Command::Acquire {
        token,
        expiry,
        label,
        entry,
        window,
        ticket,
        giver: None,
        caller_age: None,
    });
}

fn next_holder(bench: &mut Bench, now: u64, holder: &str) -> String {
    bench.machine.set_time(now);
    bench.releases(holder);
    String::from_utf8(bench.machine.peek(b"key").unwrap().0).unwrap()
}

#[test]
fn waiter_is_skipped_a_second_after_its_block_time_and_the_next_of_its_process_is_not() {
    for (late, next) in [(0, 1), (US, 2)] {
        for_each_kind(|bench, tokens @ [holder, first, second]| {
            asks(bench, START, first, 0);
            asks(bench, START + SECOND, second, 0);
            assert_eq!(next_holder(bench, START + LIMIT + late, holder), tokens[next]);
            assert!(bench.told().iter().any(|it| it == first), "it gets a grant or a hint");
        });
    }
}

#[test]
fn waiter_keeps_its_ticket_over_a_failover() {
    for_each_kind(|bench, [holder, first, second]| {
        asks(bench, START + SECOND, second, 0);
        asks(bench, START + 2 * SECOND, first, START);
        assert_eq!(next_holder(bench, START + LIMIT, holder), first);
    });
}

#[test]
fn waiter_queues_anew_at_a_server_whose_clock_is_far_ahead() {
    for_each_kind(|bench, [holder, first, second]| {
        asks(bench, START, second, 0);
        asks(bench, START + US, first, START - 100 * SECOND);
        assert_eq!(next_holder(bench, START + SECOND, holder), second);
        assert_eq!(next_holder(bench, START + 2 * SECOND, second), first);
    });
}

//! Waiters that die, get no hand-off message, or wait behind another library's lock.

use crate::support::{
    Bench, Kind, Mutex, RENEWED_LEASE, acquire_requests, await_renewal, ms, on_both_apis,
    release_requests, within,
};
use redismutex::{Error, RedisMutex};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{LONG_LEASE, PATIENCE, child, eventually};
use std::thread;
use std::time::{Duration, Instant};

on_both_apis! {
    waiter_without_messages_gets_the_lock_when_the_lease_ends
    release_by_an_old_client_is_noticed_long_before_its_expiry
    old_and_new_clients_exclude_each_other
    a_thousand_dead_waiters_cost_one_release
    late_grant_message_does_not_lengthen_the_lease
    unanswered_subscription_does_not_delay_the_end_of_a_wait
    a_waiter_whose_channel_is_taken_away_polls
    wait_tells_why_it_gets_no_answer
    grant_record_of_another_type_harms_no_hand_off
    waiter_that_polls_rarer_than_its_lease_gets_its_turn
    remaining_budget_of_any_size_is_waited_for
}

fn wait_tells_why_it_gets_no_answer(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.direct().acquire("k").unwrap();
    let mutex = bench.mutex();
    mutex.acquire("another").unwrap().release().unwrap();
    let readonly = Action::Refuse("READONLY You can't write against a read only replica.");
    bench.proxy.rule(Rule::when(acquire_requests()).then(readonly));
    let waiter = mutex.acquiring("k");
    let names_the_remedy =
        || mutex.wait_trouble("k").is_some_and(|why| why.contains("connect to the primary"));
    assert!(within(PATIENCE, names_the_remedy), "{:?}", mutex.wait_trouble("k"));
    assert_eq!(mutex.wait_trouble("another"), None);
    bench.proxy.clear_rules();
    eventually(|| mutex.wait_trouble("k").is_none());
    assert!(!waiter.is_over());
    guard.release().unwrap();
    waiter.end().0.unwrap().release().unwrap();
    assert_eq!(mutex.wait_trouble("k"), None);
}

fn waiter_without_messages_gets_the_lock_when_the_lease_ends(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.direct().expiry(RENEWED_LEASE).acquire("k").unwrap();
    let waiter = bench.mutex().acquiring("k");
    bench.queued("k", 1);
    let pushes = Rule::when(Matcher::push_containing("message")).then(Action::DropReply);
    let lost = bench.proxy.rule(pushes);
    let released = Instant::now();
    guard.release().unwrap();
    let (guard, wait) = waiter.guard_after(released);
    assert_eq!(lost.fired(), 1, "the grant was told and not heard");
    assert!(wait < PATIENCE / 2, "{wait:?}");
    assert_eq!(bench.admin.get("k").as_deref(), Some(guard.value()));
    guard.release().unwrap();
    assert!(!bench.admin.exists("k"));
}

fn release_by_an_old_client_is_noticed_long_before_its_expiry(kind: Kind) {
    let bench = Bench::new(kind);
    bench.admin.cmd(&["SET", "k", "old", "NX", "PX", "60000"]);
    let mutex = bench.mutex().delay(ms(200));
    let waiter = mutex.acquiring("k");
    bench.queued("k", 1);
    let behind = mutex.acquiring("k");
    bench.queued("k", 2);
    thread::sleep(ms(500));
    let released = Instant::now();
    assert!(bench.admin.del("k"));
    let (guard, wait) = waiter.guard_after(released);
    assert!(wait < LONG_LEASE / 2, "{wait:?}");
    assert!(!behind.is_over());
    guard.release().unwrap();
    behind.end().0.unwrap().release().unwrap();
}

fn old_and_new_clients_exclude_each_other(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex().expiry(RENEWED_LEASE);
    let try_old = || bench.admin.cmd(&["SET", "k", "old", "NX", "PX", "60000"]).text().is_some();
    let guard = mutex.acquire("k").unwrap();
    await_renewal(|| {
        assert!(!try_old(), "taken from under a holder");
        guard.remaining()
    });
    assert!(guard.is_valid());
    guard.release().unwrap();
    assert!(try_old());
    let outcome = mutex.block(ms(300)).acquire("k").map(drop);
    assert!(matches!(outcome, Err(Error::BlockTimeExceeded { .. })), "{outcome:?}");
    assert_eq!(bench.admin.get("k").as_deref(), Some("old"));
    assert!(bench.admin.pttl("k") > 30_000, "not touched");
}

fn a_thousand_dead_waiters_cost_one_release(kind: Kind) {
    let bench = Bench::new(kind);
    let (mutex, begun) = (bench.mutex(), Instant::now());
    let guard = mutex.acquire("k").unwrap();
    let waiter = mutex.acquiring("k");
    // A waiter checks its position once, in a request with all seven arguments. That request would
    // remove dead waiters and be counted below, so it comes first.
    let recheck = Matcher::test(|args| args.len() == 14 && args[2] == b"4");
    assert!(bench.proxy.wait_for(&recheck, 1, PATIENCE));
    for n in 0..1000 {
        let token = format!("dead-{n}");
        let waiter = format!("60000 {} redismutex:nobody {n} {token}", token.len());
        let queue = "redismutex:{k}:queue";
        assert_eq!(bench.admin.cmd(&["ZADD", queue, &n.to_string(), &waiter]).int(), Some(1));
    }
    bench.proxy.clear_log();
    let released = Instant::now();
    guard.release().unwrap();
    let (guard, wait) = waiter.guard_after(released);
    assert!(wait < LONG_LEASE / 2, "{wait:?}: no dead waiter is waited for");
    assert_eq!(bench.proxy.requests_matching(&release_requests()), 1);
    // A waiter confirms its grant only if the last reading of the replicas has ended.
    let confirmations = usize::from(begun.elapsed() >= ms(3000));
    let acquires = bench.proxy.requests_matching(&acquire_requests());
    assert!(acquires <= confirmations, "the waiter was told, but has asked {acquires} times");
    guard.release().unwrap();
    assert_eq!(bench.admin.keys_matching("redismutex:*:queue"), Vec::<String>::new());
    assert!(!bench.admin.exists("k"));
}

fn late_grant_message_does_not_lengthen_the_lease(kind: Kind) {
    let expiry = ms(600);
    for percent in [50, 99, 150] {
        let bench = Bench::new(kind);
        let guard = bench.direct().expiry(RENEWED_LEASE).acquire("k").unwrap();
        let mutex = bench.mutex().expiry(expiry).no_renewal();
        let waiter = mutex.acquiring("k");
        bench.queued("k", 1);
        let delay = expiry * percent / 100;
        let late = Rule::when(Matcher::push_containing("message"))
            .first(1)
            .then(Action::DelayReply(delay));
        let late = bench.proxy.rule(late);
        guard.release().unwrap();
        let guard = waiter.end().0.unwrap();
        // Once more where the grant was over by then, and it asked whether the server lost its
        // data.
        assert!(late.fired() >= 1);

        let on_server = u128::try_from(bench.admin.pttl("k").max(0)).unwrap();
        let remaining = guard.remaining().as_millis();
        assert!(remaining <= on_server, "{percent} %: {remaining} of {on_server} ms");
        drop(guard);
        assert!(bench.is_released("k"));
    }
}

fn unanswered_subscription_does_not_delay_the_end_of_a_wait(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.direct().acquire("k").unwrap();
    bench.proxy.rule(Rule::when(Matcher::command("SUBSCRIBE")).then(Action::DropRequest));
    let mutex = Mutex::new(kind, format!("redis://{}?reply_timeout=1", bench.proxy.address()));
    // Connect first, or a busy machine uses up the block time before the subscription is sent.
    mutex.acquire("other").unwrap().release().unwrap();
    let begun = Instant::now();
    let outcome = mutex.block(ms(300)).acquire("k").map(drop);
    assert!(matches!(outcome, Err(Error::Unavailable { .. })), "{outcome:?}");
    let waited = begun.elapsed();
    assert!(waited < ms(300 + 2000), "{waited:?}: what one answer may take beyond the end");
    guard.release().unwrap();
}

fn a_waiter_whose_channel_is_taken_away_polls(kind: Kind) {
    let bench = Bench::new(kind);
    bench.admin.acl_setuser("app", &["reset", "on", ">secret", "~*", "&*", "+@all"]);
    let url = format!("redis://app:secret@{}/0", bench.server.address());
    let guard = bench.direct().acquire("k").unwrap();
    let waiter = Mutex::new(kind, url).patient().delay(ms(200)).acquiring("k");
    bench.queued("k", 1);
    thread::sleep(ms(600));
    bench.admin.acl_setuser("app", &["resetchannels"]);
    bench.admin.kill_clients();
    thread::sleep(ms(1000));
    let released = Instant::now();
    guard.release().unwrap();
    let (guard, wait) = waiter.guard_after(released);
    assert!(wait < LONG_LEASE / 2, "{wait:?}: it polls");
    guard.release().unwrap();
}

/// However its end and its grant cross, the next one gets the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_dropped_around_its_grant_passes_it_on() {
    let bench = Bench::new(Kind::Async);
    let mutex = RedisMutex::connect(bench.proxy.url()).await.unwrap();
    let mutex = mutex.with_expiry(LONG_LEASE).with_block_time(PATIENCE);
    for step in 0..30 {
        let guard = mutex.acquire("k").await.unwrap();
        let waiter = tokio::spawn({
            let mutex = mutex.clone();
            async move { mutex.acquire("k").await.map(drop) }
        });
        bench.queued("k", 1);
        let behind = tokio::spawn({
            let mutex = mutex.clone();
            async move { mutex.acquire("k").await }
        });
        bench.queued("k", 2);
        let released = tokio::spawn(guard.release());
        tokio::time::sleep(Duration::from_micros(step * 50)).await;
        waiter.abort();
        let next = tokio::time::timeout(LONG_LEASE / 2, behind).await;
        next.expect("it gets the lock long before a lease ends")
            .unwrap()
            .unwrap()
            .release()
            .await
            .unwrap();
        released.await.unwrap().unwrap();
        assert!(!bench.admin.exists("k"), "step {step}");
    }
}

/// A wait that ends just when the lock comes: one or the other, never a lock that nobody has.
#[test]
fn a_wait_that_ends_at_its_grant_leaves_no_key_behind() {
    let bench = Bench::new(Kind::Blocking);
    let mutex = bench.mutex();
    for step in 0..20 {
        let guard = mutex.acquire("k").unwrap();
        let waiter = mutex.clone().block(ms(60)).delay(ms(60)).acquiring("k");
        thread::sleep(ms(50 + step));
        guard.release().unwrap();
        match waiter.end().0 {
            Ok(guard) => guard.release().unwrap(),
            Err(error) => assert!(matches!(error, Error::BlockTimeExceeded { .. }), "{error:?}"),
        }
        assert!(bench.is_released("k"), "step {step}");
    }
}

#[test]
#[ignore = "runs in a child process"]
fn worker() {
    if child::role().is_none() {
        return;
    }
    let mutex = redismutex::blocking::RedisMutex::builder(std::env::var("URL").unwrap())
        .expiry(ms(1500))
        .block_time(PATIENCE)
        .build()
        .unwrap();
    child::say("waiting");
    let guard = mutex.acquire("k").unwrap();
    let mut last = Instant::now();
    child::say("holding");
    loop {
        // Before the look, so that it shows whether the look came after the pause, wherever that
        // struck.
        let now = Instant::now();
        let valid = guard.is_valid();
        if now - last > ms(1500) {
            child::say(if valid { "deceived" } else { "knows" });
            return;
        }
        last = now;
        thread::sleep(ms(5));
    }
}

#[test]
fn waiter_killed_after_its_grant_costs_one_lease_at_most() {
    let bench = Bench::new(Kind::Blocking);
    let guard = bench.mutex().expiry(RENEWED_LEASE).acquire("k").unwrap();
    let process = child::spawn("waiting::worker", "waiter", &[("URL", &bench.server.bare_url())]);
    bench.queued("k", 1);
    let behind = bench.mutex().acquiring("k");
    bench.queued("k", 2);
    // Killed between being chosen and knowing of it: stopped first, so that it cannot hear.
    let paused = process.pause();
    guard.release().unwrap();

    process.kill9();
    drop(paused);
    let (guard, wait) = behind.guard_after(Instant::now());
    assert!(wait < PATIENCE / 2, "{wait:?}");
    guard.release().unwrap();
}

#[test]
fn is_valid_is_false_after_a_stop_past_the_lease() {
    let bench = Bench::new(Kind::Blocking);
    let process = child::spawn("waiting::worker", "holder", &[("URL", &bench.server.bare_url())]);
    assert!(process.heard("holding", PATIENCE));
    let paused = process.pause();
    let stopped = Instant::now();
    let guard = bench.mutex().acquire("k").unwrap();
    // The worker looks for a gap longer than its lease.
    thread::sleep(ms(1600).saturating_sub(stopped.elapsed()));
    paused.resume();
    assert!(process.heard("knows", PATIENCE), "{:?}", process.said());
    guard.release().unwrap();
}

fn grant_record_of_another_type_harms_no_hand_off(kind: Kind) {
    for command in
        [["HSET", "redismutex:{k}:grant", "a", "b"], ["SET", "redismutex:{k}:grant", "x", "GET"]]
    {
        let bench = Bench::new(kind);
        let guard = bench.direct().acquire("k").unwrap();
        let waiters = [1, 2].map(|place| {
            let waiter = bench.direct().acquiring("k");
            bench.queued("k", place);
            waiter
        });
        bench.admin.del("redismutex:{k}:grant");
        bench.admin.cmd(&command);
        let begun = Instant::now();
        guard.release().unwrap();
        for waiter in waiters {
            let (guard, wait) = waiter.guard_after(begun);
            assert!(wait < LONG_LEASE / 2 && guard.is_valid(), "{wait:?}");
            assert!(guard.fence().is_some());
            guard.release().unwrap();
        }
    }
}

fn waiter_that_polls_rarer_than_its_lease_gets_its_turn(kind: Kind) {
    let bench = Bench::new(kind);
    bench.admin.acl_setuser("polls", &["on", ">secret", "~*", "+@all", "resetchannels"]);
    let url = format!("redis://polls:secret@{}/0", bench.server.address());
    let holder = bench.direct().acquire("k").unwrap();
    let polls = Mutex::new(kind, url).block(PATIENCE).delay(ms(2500)).expiry(ms(1000));
    let waiter = polls.acquiring("k");
    bench.queued("k", 1);
    let behind = bench.direct().acquiring("k");
    bench.queued("k", 2);
    let released = Instant::now();
    holder.release().unwrap();
    let (guard, wait) = waiter.guard_after(released);
    assert!(wait < LONG_LEASE / 2, "{wait:?}");
    let fence = guard.fence();
    drop(guard);
    let (next, _) = behind.guard_after(released);
    assert!(next.fence() > fence, "it came later");
}

fn remaining_budget_of_any_size_is_waited_for(kind: Kind) {
    let bench = Bench::new(kind);
    let _guard = bench.direct().acquire("k").unwrap();
    for budget in [Duration::from_nanos(1), Duration::from_micros(999), ms(3)] {
        let outcome = bench.direct().block(budget).acquire("k").map(drop);
        assert!(matches!(outcome, Err(Error::BlockTimeExceeded { .. })), "{budget:?}: {outcome:?}");
    }
}

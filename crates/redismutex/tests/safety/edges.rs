//! What happens at the edges: replies lost after the lease, connections that were forgotten, idle
//! runtimes, foreign values.

use crate::support::{
    Bench, Kind, RENEWED_LEASE, await_renewal, ms, on_both_faces, release_requests, renewals,
    within,
};
use redismutex::{Error, RedisMutex};
use redismutex_testkit::proxy::{Action, Direction, Matcher, Rule};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server, eventually};
use std::error::Error as _;
use std::future::Future;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

on_both_faces! {
    release_whose_reply_is_lost_until_after_the_lease_is_unknown
    lost_comes_at_max_hold_when_the_server_is_out_of_reach
    nothing_is_renewed_after_max_hold
    forgotten_connection_costs_one_attempt_at_most
    grant_record_of_another_type_harms_no_hand_off
    waiter_that_polls_rarer_than_its_lease_gets_its_turn
    remaining_budget_of_any_size_is_waited_for
    fault_is_printed_once
}

fn release_whose_reply_is_lost_until_after_the_lease_is_unknown(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex().expiry(ms(800)).no_renewal();
    let guard = mutex.acquire("k").unwrap();
    let held = bench.proxy.rule(Rule::when(release_requests()).first(1).then(Action::HoldReply));
    let releasing = thread::spawn(move || guard.release());
    assert!(held.wait_fired(PATIENCE), "it is carried out in time");
    thread::sleep(ms(900));
    bench.proxy.close_all();
    let error = releasing.join().unwrap().unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
}

fn lost_comes_at_max_hold_when_the_server_is_out_of_reach(kind: Kind) {
    let bench = Bench::new(kind);
    let hold = ms(1200);
    let mutex = bench.mutex().with(|it| it.with_max_hold(hold), |it| it.with_max_hold(hold));
    let guard = mutex.acquire("k").unwrap();
    assert!(guard.remaining() <= hold);
    let begun = Instant::now();
    bench.proxy.blackhole(Direction::Both);
    assert!(guard.lost_within(PATIENCE) && !guard.is_valid());
    assert!(begun.elapsed() < LONG_LEASE / 2, "{:?}", begun.elapsed());
    bench.proxy.heal();
    let error = guard.release().unwrap_err();
    assert!(error.to_string().contains("max_hold"), "{error}");
}

fn nothing_is_renewed_after_max_hold(kind: Kind) {
    let bench = Bench::new(kind);
    let hold = ms(1000);
    let mutex = bench.mutex().expiry(ms(600));
    let mutex = mutex.with(|it| it.with_max_hold(hold), |it| it.with_max_hold(hold));
    let guard = mutex.acquire("k").unwrap();
    assert!(guard.lost_within(PATIENCE));
    let before = bench.proxy.requests_matching(&renewals());
    assert!(bench.admin.pttl("k") <= 400, "the server keeps it for longer");
    thread::sleep(ms(700));
    assert_eq!(bench.proxy.requests_matching(&renewals()), before);
    assert!(matches!(guard.release(), Err(Error::Lost { .. })));
}

/// As by a middlebox: the connection is there, and nothing comes through.
fn forgotten_connection_costs_one_attempt_at_most(kind: Kind) {
    let bench = Bench::new(kind);
    let once = bench.mutex().block(ms(0));
    once.clone().patient().acquire("before").unwrap().release().unwrap();
    bench.proxy.rule(Rule::when(Matcher::any()).first(1).then(Action::DropRequest));
    drop(once.acquire("k"));
    // One attempt on the same connection would get no answer, and fail.
    once.acquire("other").unwrap().release().unwrap();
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
    let polls =
        crate::support::Mutex::new(kind, url).block(PATIENCE).delay(ms(1000)).expiry(ms(200));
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

fn fault_is_printed_once(kind: Kind) {
    let error =
        crate::support::Mutex::new(kind, "redis://127.0.0.1:1".into()).block(ms(0)).acquire("k");
    let error = error.err().unwrap();
    let mut chain = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        chain += &format!(": {next}");
        cause = next.source();
    }
    assert_eq!(chain.matches("refused").count(), 1, "{chain}");
}

/// Wakes the wait for a loss by a panic.
struct Broken;

impl Wake for Broken {
    fn wake(self: Arc<Self>) {
        std::panic::resume_unwind(Box::new("an executor is broken"));
    }
}

#[test]
fn panicking_waker_ends_no_renewal_and_no_other_wait() {
    let bench = Bench::new(Kind::Async);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime.unwrap().block_on(async {
        let mutex = RedisMutex::builder(bench.server.url())
            .expiry(RENEWED_LEASE)
            .block_time(PATIENCE)
            .reply_timeout(PATIENCE)
            .build()
            .unwrap();
        let (taken, kept) =
            (mutex.acquire("taken").await.unwrap(), mutex.acquire("kept").await.unwrap());
        let mut broken = Box::pin(taken.lost());
        let waker = Waker::from(Arc::new(Broken));
        assert!(broken.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        let told = tokio::spawn(taken.lost());
        tokio::task::yield_now().await;
        assert!(bench.admin.del("taken"));
        tokio::time::timeout(PATIENCE, told).await.expect("it is told all the same").unwrap();
        await_renewal(|| kept.remaining());
        kept.release().await.unwrap();
    });
}

/// The runtime that opened the connection stands still, and another one uses it.
#[test]
fn connection_of_an_idle_runtime_is_read_by_the_next() {
    let server = Server::start();
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let idle = runtime();
    let mutex = idle.block_on(RedisMutex::connect(server.url())).unwrap();
    for number in 0..5 {
        let another = runtime();
        let begun = Instant::now();
        another.block_on(async {
            let guard = mutex.acquire("k").await.unwrap();
            guard.release().await.unwrap();
        });
        assert!(begun.elapsed() < ms(900), "runtime {number}: {:?}", begun.elapsed());
        if number % 2 == 0 {
            drop(another);
        } else {
            std::mem::forget(another);
        }
    }
    drop(idle);
    eventually(|| runtime().block_on(mutex.acquire("k")).is_ok());
}

/// As in a web server with a runtime for each of its threads. A reply that reached the request of
/// another key would give a lock that somebody holds.
#[test]
fn runtimes_on_several_threads_share_a_connection() {
    const THREADS: usize = 4;
    const ROUNDS: usize = 40;
    const TASKS: usize = 32;
    let server = Server::start();
    let admin = server.admin();
    (0..TASKS).for_each(|task| drop(admin.cmd(&["SET", &format!("held:{task}"), "a stranger"])));
    let mutex =
        RedisMutex::builder(server.url()).expiry(LONG_LEASE).block_time(ms(0)).build().unwrap();
    let task = async |mutex: RedisMutex, thread: usize, task: usize| {
        for _ in 0..ROUNDS {
            let guard = mutex
                .clone()
                .with_block_time(PATIENCE)
                .acquire(&format!("free:{thread}:{task}"))
                .await
                .unwrap();
            let held = mutex.acquire(&format!("held:{task}")).await;
            assert!(matches!(held, Err(Error::BlockTimeExceeded { .. })), "{held:?}");
            guard.release().await.unwrap();
        }
    };
    let work = |thread: usize| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let tasks = (0..TASKS).map(|number| tokio::spawn(task(mutex.clone(), thread, number)));
            for task in tasks.collect::<Vec<_>>() {
                task.await.unwrap();
            }
        });
    };
    thread::scope(|scope| {
        let work = &work;
        (0..THREADS).for_each(|thread| drop(scope.spawn(move || work(thread))));
    });
}

/// Each attempt is given up before a connection stands, and yet one comes about.
#[test]
fn impatient_callers_get_a_connection_in_the_end() {
    let bench = Bench::new(Kind::Async);
    bench.proxy.delay_all(ms(40));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mutex = RedisMutex::builder(bench.proxy.url()).build().unwrap();
    let patience = ms(150);
    let acquired = within(PATIENCE, || {
        runtime.block_on(async { tokio::time::timeout(patience, mutex.acquire("k")).await.is_ok() })
    });
    assert!(acquired, "{} connections were made in vain", bench.proxy.connections());
}

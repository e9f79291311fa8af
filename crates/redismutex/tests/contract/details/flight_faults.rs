//! Single flight in ordinary trouble: failed computations, invalidation, and a server that is away.

use super::connect;
use super::flight::{TTL, await_waiters, join, never, start_computing};
use redismutex::blocking::RedisMutex;
use redismutex::{Error, OnUnavailable};
use redismutex_testkit::{Cluster, LONG_LEASE, PATIENCE, Server, eventually};
use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Barrier;
use std::task::Poll;
use std::thread;
use std::time::{Duration, Instant};

/// Starts a call, so that it has its place among the callers.
async fn begin(mut call: Pin<&mut impl Future>) {
    assert!(poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx).is_pending())).await);
}

#[test]
fn newest_process_computes_after_a_failure() {
    let server = Server::start();
    let mutex = connect(&server.url());
    let (finish, caller) = start_computing(&mutex, "key", TTL);
    let waiters = [1, 2, 3].map(|number| {
        let other = connect(&server.url());
        let waiter = thread::spawn(move || other.get_or_compute("key", TTL, || [number]));
        await_waiters(&mutex, "key", number.into());
        waiter
    });
    finish.send(Err(Error::Interrupted)).unwrap();
    join(caller).unwrap_err();
    assert_eq!(waiters.map(|waiter| join(waiter).unwrap()), [[3]; 3]);
}

#[tokio::test]
async fn process_with_the_newest_caller_computes_although_it_queued_first() {
    let server = Server::start();
    let observer = connect(&server.url());
    let (finish, caller) = start_computing(&observer, "key", TTL);
    let builder = redismutex::RedisMutex::builder(server.url()).expiry(LONG_LEASE);
    let mutexes = [(); 2].map(|()| builder.clone().build().unwrap());
    let newest_caller = || {
        let all = server.admin().cmd(&["ZRANGE", "redismutex:{key}:seen", "0", "-1", "WITHSCORES"]);
        all.parts().last().and_then(|score| score.text()).map(|score| score.to_owned())
    };
    let mut calls = Vec::new();
    for (process, name) in [(0, "oldest"), (1, "middle"), (0, "newest")] {
        // A caller counts as newer if it comes 50 ms later.
        tokio::time::sleep(Duration::from_millis(100)).await;
        let (mutex, before) = (mutexes[process].clone(), newest_caller());
        calls.push(tokio::spawn(
            async move { mutex.get_or_compute("key", TTL, async || name).await },
        ));
        let begun = Instant::now();
        let is_later = |now: Option<String>| {
            let [now, before] =
                [now, before.clone()].map(|it| it.map_or(0.0, |it| it.parse::<f64>().unwrap()));
            now > before + 50.0
        };
        while !is_later(newest_caller()) {
            assert!(begun.elapsed() < PATIENCE);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    finish.send(Err(Error::Interrupted)).unwrap();
    for call in calls {
        assert_eq!(call.await.unwrap().unwrap(), b"newest");
    }
    join(caller).unwrap_err();
}

#[tokio::test]
async fn outage_is_noticed_although_every_caller_gives_up_before_the_timeout() {
    let server = Server::start();
    let builder = redismutex::RedisMutex::builder(server.bare_url());
    let mutex = builder.on_unavailable(OnUnavailable::Compute).connect().await.unwrap();
    let (_frozen, begun) = (server.pause(), Instant::now());
    let call = || mutex.get_or_compute("key", TTL, async || "value");
    while tokio::time::timeout(Duration::from_millis(200), call()).await.is_err() {
        assert!(begun.elapsed() < PATIENCE);
    }
}

#[tokio::test]
async fn newest_task_computes_after_a_cancellation_with_or_without_the_server() {
    for is_down in [false, true] {
        let server = Server::start();
        let builder = redismutex::RedisMutex::builder(server.url()).expiry(LONG_LEASE);
        let action = if is_down { OnUnavailable::Compute } else { OnUnavailable::Fail };
        let mutex = builder.on_unavailable(action).connect().await.unwrap();
        if is_down {
            server.kill9();
        }
        let (has_begun, begun) = tokio::sync::oneshot::channel();
        let mut stuck = Box::pin(mutex.get_or_compute("key", TTL, async || {
            has_begun.send(()).unwrap();
            pending::<Vec<u8>>().await
        }));
        tokio::select! {
            _ = &mut stuck => unreachable!(),
            _ = begun => {}
        }
        let mut oldest = pin!(mutex.get_or_compute("key", TTL, async || "oldest"));
        let mut newest = pin!(mutex.get_or_compute("key", TTL, async || "newest"));
        begin(oldest.as_mut()).await;
        begin(newest.as_mut()).await;
        drop(stuck);
        let (oldest, newest) = tokio::join!(oldest, newest);
        assert_eq!([oldest.unwrap(), newest.unwrap()], [b"newest"; 2], "is down: {is_down}");
    }
}

#[test]
fn default_wait_outlasts_a_dead_caller_and_a_timeout_names_the_computation() {
    let server = Server::start();
    let mutex = RedisMutex::connect(server.url()).unwrap();
    server.admin().cmd(&["SET", "slow", "~flight:alive"]);
    let hasty = mutex.clone().with_block_time(Duration::ZERO);
    let error = hasty.get_or_compute("slow", TTL, never).unwrap_err().to_string();
    assert!(error.contains("a computation was running") && error.contains("block_time"), "{error}");
    server.admin().cmd(&["SET", "key", "~flight:dead", "EX", "7"]);
    assert_eq!(mutex.get_or_compute("key", TTL, || "served").unwrap(), b"served");
}

#[test]
fn invalidate_overtakes_a_computation_and_leaves_its_lock() {
    let (server, cluster) = (Server::start(), Cluster::start());
    for url in [server.url(), cluster.url()] {
        let (mutex, key) = (connect(&url), "a}b");
        mutex.get_or_compute(key, TTL, || "first").unwrap();
        mutex.invalidate(key).unwrap();
        let (finish, caller) = start_computing(&mutex, key, TTL);
        mutex.invalidate(key).unwrap();
        let later = mutex.clone();
        let later = thread::spawn(move || later.get_or_compute(key, TTL, || "new"));
        await_waiters(&mutex, key, 1);
        finish.send(Ok(b"old".to_vec())).unwrap();
        assert_eq!([join(caller).unwrap(), join(later).unwrap()], [b"old", b"new"]);
    }
}

#[test]
fn ttl_may_depend_on_the_result() {
    let server = Server::start();
    let ttl = |result: &[u8]| Duration::from_secs(u64::from(result[0]));
    let compute = || Ok::<_, Error>([200]);
    connect(&server.url()).try_get_or_compute_with_ttl("key", ttl, compute).unwrap();
    assert!((100_000..=200_000).contains(&server.admin().pttl("redismutex:{key}:result")));
}

#[test]
fn frozen_server_costs_no_value_and_few_waits() {
    let server = Server::start();
    let builder = RedisMutex::builder(server.bare_url()).block_time(PATIENCE).expiry(LONG_LEASE);
    let mutex = builder.on_unavailable(OnUnavailable::Compute).connect().unwrap();
    connect(&server.bare_url()).get_or_compute("kept", TTL, || "stored").unwrap();
    let (begun, mut frozen) = (Instant::now(), None);
    let freeze = || {
        frozen = Some(server.pause());
        "value"
    };
    assert_eq!(mutex.get_or_compute("key", TTL, freeze).unwrap(), b"value");
    for number in 0..100 {
        assert_eq!(mutex.get_or_compute([number], TTL, || [number]).unwrap(), [number]);
    }
    assert!(begun.elapsed() < PATIENCE, "each call waited for the server");
    drop(frozen);
    eventually(|| mutex.get_or_compute("kept", TTL, Vec::new).unwrap() == b"stored");
}

/// A follower that missed its wake-up would sleep for a second, in each burst.
#[test]
fn bursts_of_threads_do_not_stall() {
    const BURSTS: usize = 100;
    let server = Server::start();
    let (mutex, barrier, begun) = (connect(&server.url()), Barrier::new(4), Instant::now());
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for burst in 0..BURSTS {
                    barrier.wait();
                    mutex.get_or_compute((burst / 2).to_string(), TTL, || "value").unwrap();
                }
            });
        }
    });
    assert!(begun.elapsed() < PATIENCE);
}

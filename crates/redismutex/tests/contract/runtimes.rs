//! Mutexes and guards outlive the runtime that created them, and work on any executor.

use crate::setting::{RENEWED_LEASE, ms, until_released, until_renewed};
use redismutex::RedisMutex;
use redismutex_testkit::proxy::Direction;
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, Server, random_key};
use std::time::Instant;

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

#[test]
fn a_mutex_outlives_the_runtime_it_began_in() {
    let server = Server::start();
    let mutex = RedisMutex::builder(server.url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .build()
        .unwrap();
    for _ in 0..3 {
        runtime().block_on(async {
            let guard = mutex.acquire("key").await.unwrap();
            guard.release().await.unwrap();
        });
    }
}

#[test]
fn a_guard_outlives_the_runtime_it_began_in() {
    let server = Server::start();
    let mutex = RedisMutex::builder(server.url())
        .expiry(RENEWED_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .build()
        .unwrap();
    let guard = runtime().block_on(mutex.acquire("key")).unwrap();
    runtime().block_on(until_renewed(|| guard.remaining()));
    assert!(guard.is_valid(), "renewed by a thread that needs no runtime");
    // Only a release can remove the key now.
    server.admin().cmd(&["PERSIST", "key"]);
    drop(guard);
    runtime().block_on(until_released(|| server.admin().get("key")));
}

/// Nobody runs the first runtime any more, and it still has the connection.
#[test]
fn guard_is_used_in_another_runtime_than_it_began_in() {
    let time = |_| {
        let server = Server::start();
        let mutex = RedisMutex::builder(server.url()).expiry(LONG_LEASE).build().unwrap();
        let (first, second) = (runtime(), runtime());
        let mut guard = first.block_on(mutex.acquire("key")).unwrap();
        let began = Instant::now();
        second.block_on(guard.extend(ms(50_000))).unwrap();
        second.block_on(guard.release()).unwrap();
        began.elapsed()
    };
    // An unread reply costs a second each time, and a stall only once.
    let least = (0..3).map(time).min().unwrap();
    assert!(least < ms(900), "{least:?}: nobody read the replies");
}

#[test]
fn any_executor_will_do() {
    let server = Server::start();
    let mutex = RedisMutex::builder(server.url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .build()
        .unwrap();
    // No tokio on this thread: a reader thread takes its place.
    let mut acquiring = std::pin::pin!(mutex.acquire("key"));
    let waker = std::task::Waker::noop();
    let mut context = std::task::Context::from_waker(waker);
    let guard = loop {
        match acquiring.as_mut().poll(&mut context) {
            std::task::Poll::Ready(guard) => break guard.unwrap(),
            std::task::Poll::Pending => std::thread::sleep(ms(1)),
        }
    };
    assert_eq!(server.admin().get("key").as_deref(), Some(guard.value()));
}

#[tokio::test]
async fn guard_dropped_on_dead_connection_is_released_on_another() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let key = random_key();
    let builder = RedisMutex::builder(proxy.bare_url()).expiry(LONG_LEASE).block_time(PATIENCE);
    let mutex = builder.connect().await.unwrap();
    let guard = mutex.acquire(&key).await.unwrap();
    proxy.blackhole(Direction::Both);
    drop(guard);
    tokio::time::sleep(ms(100)).await;
    proxy.close_all();
    proxy.heal();
    until_released(|| server.admin().get(&key)).await;
}

/// Without I/O, tokio panics on the reactor thread, which catches that. Printing the backtrace
/// there would stall the handshakes of all other tests, for seconds on a busy machine.
fn skip_report_of_disabled_io() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.to_string().contains("IO is disabled") {
            report(panic);
        }
    }));
}

#[test]
fn runtime_without_io_is_served_all_the_same() {
    skip_report_of_disabled_io();
    let server = Server::start();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let connecting =
        async { tokio::time::timeout(PATIENCE, RedisMutex::connect(server.url())).await };
    let outcome = runtime.block_on(connecting);
    assert!(matches!(outcome, Ok(Ok(_))), "{outcome:?}");
}

/// The connection was opened in a runtime that could read it.
#[test]
fn mutex_moves_to_a_runtime_without_io() {
    let server = Server::start();
    let runtime = || tokio::runtime::Builder::new_current_thread();
    let first = runtime().enable_all().build().unwrap();
    let mutex = first.block_on(RedisMutex::connect(server.url())).unwrap();
    let round = async || mutex.acquire("key").await.unwrap().release().await.unwrap();
    runtime().enable_time().build().unwrap().block_on(round());
    runtime().build().unwrap().block_on(round());
    drop(first);
    let begun = Instant::now();
    runtime().build().unwrap().block_on(round());
    assert!(begun.elapsed() < ms(2500), "{:?}", begun.elapsed());
    assert_eq!(server.admin().client_count(), 1, "one connection serves them all");
}

//! An idle runtime, a panicking waker or a runtime on another thread disturbs no other caller.

use crate::stalls::time_without_stalls;
use crate::support::{Bench, Kind, RENEWED_LEASE, await_renewal, ms};
use redismutex::{Error, RedisMutex};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server, eventually};
use std::future::Future;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::thread;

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
        let round = async { mutex.acquire("k").await.unwrap().release().await.unwrap() };
        let took = time_without_stalls(&server, || another.block_on(round));
        // A reply that no runtime reads costs at least a second.
        assert!(took < ms(900), "runtime {number}: {took:?}");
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

//! Tests that start their own servers, and so do not run on every setup.

#![cfg(feature = "blocking")]

mod downgrade;
mod flight;
mod flight_faults;
mod label;
mod outages;
mod prefix;
mod queue;
mod several_keys;
#[cfg(all(unix, feature = "testing"))]
mod test_server;

use redismutex::blocking::RedisMutex;
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

/// A mutex whose waits and leases outlast a stall of the machine.
fn connect(url: &str) -> RedisMutex {
    RedisMutex::builder(url)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .expiry(LONG_LEASE)
        .connect()
        .unwrap()
}

#[test]
fn contending_threads_use_the_whole_limit_and_no_more() {
    let server = Server::start();
    let mutex = connect(&server.url());
    let (used, most) = (AtomicU32::new(0), AtomicU32::new(0));
    thread::scope(|scope| {
        for permits in [1, 1, 1, 1, 2, 2, 3, 4] {
            let semaphore = mutex.clone().with_limit(4).with_permits(permits).with_label("worker");
            let (used, most) = (&used, &most);
            scope.spawn(move || {
                for _ in 0..30 {
                    let guard = semaphore.acquire("api").unwrap();
                    most.fetch_max(
                        used.fetch_add(permits, Ordering::SeqCst) + permits,
                        Ordering::SeqCst,
                    );
                    thread::sleep(Duration::from_millis(1));
                    used.fetch_sub(permits, Ordering::SeqCst);
                    guard.release().unwrap();
                }
            });
        }
    });
    assert_eq!(most.into_inner(), 4);
    assert!(mutex.inspect("api").unwrap().holder.is_none());
}

#[test]
fn once_takes_the_whole_lock_of_a_semaphore() {
    let server = Server::start();
    let semaphore = connect(&server.url()).with_limit(2);
    let run = semaphore.once("report", Duration::from_secs(3600)).unwrap();
    assert!(matches!(run, redismutex::Once::Run(_)), "{run:?}");
    assert!(semaphore.try_acquire("report").unwrap().is_none());
}

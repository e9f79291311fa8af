//! Silence ends a call after `reply_timeout`; a slow link or one dead connection does not.
//!
//! The URLs are built from addresses, so that the library's default applies.

mod deadlines;
mod silent;
mod slow;

use crate::support::{Guard, Kind, Mutex};
use redismutex::Error;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::thread;

const KINDS: [Kind; 2] = [Kind::Async, Kind::Blocking];

fn mutex_at(kind: Kind, address: SocketAddr, query: &str) -> Mutex {
    Mutex::new(kind, format!("redis://{address}/0{query}")).patient()
}

/// A mutex whose connection is open, to a server that has its scripts.
fn connected(mutex: Mutex) -> Mutex {
    mutex.acquire(&redismutex_testkit::random_key()).unwrap().release().unwrap();
    mutex
}

/// Tries a key that is free.
fn try_acquire(mutex: &Mutex, key: &str) -> Result<Guard, Error> {
    Ok(mutex.try_acquire(key)?.expect("the key is free"))
}

/// Runs all rows on both APIs at the same time, since they mostly wait. Names those that fail.
fn each_row<Row: Debug + Sync>(rows: &[Row], test: impl Fn(Kind, &Row) + Sync) {
    let cases = rows.iter().flat_map(|row| KINDS.map(|kind| (kind, row)));
    let (test, count) = (&test, rows.len() * KINDS.len());
    let failed: Vec<_> = thread::scope(|scope| {
        let running: Vec<_> = cases.map(|it| (it, scope.spawn(move || test(it.0, it.1)))).collect();
        running.into_iter().filter_map(|(case, run)| run.join().is_err().then_some(case)).collect()
    });
    assert!(failed.is_empty(), "{} of {count} failed: {failed:?}", failed.len());
}

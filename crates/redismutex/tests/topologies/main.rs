//! What happens to locks when servers go, come back, or pass their locks on: Sentinel, Cluster,
//! several that vote.
//!
//! What every place does with locks while nothing fails is in `tests/contract`.

#![cfg(all(feature = "tokio", feature = "blocking"))]
#![allow(clippy::unwrap_used, reason = "a test ends where something is missing")]

mod cluster;
mod contention;
mod costs;
mod identity;
mod managed;
mod moving;
mod quorum;
mod sentinel;
mod votes;
mod wire;

use redismutex::blocking::{Builder, Guard, RedisMutex};
use redismutex_testkit::Server;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

const fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Longer than anything here takes on a busy machine, and than no waiter or holder that is told
/// nothing would need.
const SOON: Duration = ms(5000);
/// What is renewed or looked at only when this ends is late: a third of it is longer than [`SOON`].
const LONG_LEASE: Duration = ms(24_000);

fn builder(urls: &[String]) -> Builder {
    let builder = urls[1..].iter().fold(RedisMutex::builder(&urls[0]), |it, url| it.node(url));
    // After a failover a free lock is granted when the longest lease is over.
    let builder = builder.longest_lease(LONG_LEASE);
    builder.block_time(ms(60_000)).delay(ms(500)).expiry(LONG_LEASE)
}

fn connect(url: &str) -> RedisMutex {
    builder(&[url.to_owned()]).connect().unwrap()
}

/// Waits, for long enough on a busy machine, until it is so.
fn eventually(what: &str, mut so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !so() {
        assert!(begun.elapsed() < ms(20_000), "not within 20 s: {what}");
        thread::sleep(ms(10));
    }
}

/// Somebody who waits for a lock, seen to stand in the queue.
struct Waiter(JoinHandle<(Guard, Instant)>);

impl Waiter {
    fn of(mutex: &RedisMutex, key: &str) -> Self {
        let (waiting, name) = (mutex.clone(), key.to_owned());
        let thread = thread::spawn(move || {
            let guard = waiting.acquire(&name).unwrap();
            (guard, Instant::now())
        });
        eventually("it stands in the queue", || mutex.inspect(key).unwrap().waiting == 1);
        Self(thread)
    }

    /// The lock, which it got soon after `since`.
    fn guard_soon_after(self, since: Instant) -> Guard {
        let (guard, acquired) = self.0.join().unwrap();
        let waited = acquired.saturating_duration_since(since);
        assert!(waited < SOON, "it waited for another {waited:?}");
        guard
    }
}

/// Releases, and checks that the waiter gets the lock soon.
fn hand_on(guard: Guard, waiter: Waiter) {
    let released = Instant::now();
    guard.release().unwrap();
    waiter.guard_soon_after(released).release().unwrap();
}

/// Waits until a replica has this key.
fn until_replicated(replica: &Server, key: &str) {
    let admin = replica.admin();
    // In a cluster a replica answers only those who say that they know what it is.
    admin.cmd(&["READONLY"]);
    eventually(&format!("{replica:?} has {key}"), || admin.exists(key));
}

//! The failover pause: a server that may have lost grants makes no new ones for a time, while live
//! holders keep their locks.

#![cfg(feature = "blocking")]
#![allow(clippy::unwrap_used, reason = "a test ends where something is missing")]

mod acknowledged;
mod always_pause;
#[path = "../support/answered.rs"]
mod answered;
mod cluster;
mod confirmation;
mod early_check;
mod failback;
mod fallback_wait;
mod false_proofs;
mod families;
mod five_servers;
mod grant_at_once;
mod late_client;
mod long_leases;
mod mixed_settings;
mod moving;
mod one_address;
mod outages;
mod planned;
mod recorded;
#[path = "../support/remote.rs"]
mod remote;
mod restart;
mod rules;
mod scripts;
mod sentinel;
mod service;
mod young;

use answered::TryUntilAnswered;
use redismutex::Error;
use redismutex::blocking::{Builder, RedisMutex};
use redismutex_core::DEFAULT_REPLY_TIMEOUT;
use redismutex_testkit::{BEYOND_PATIENCE, LONG_LEASE, PATIENCE, Server, eventually};
use std::thread;
use std::time::{Duration, Instant};

/// A mutex whose leases outlast a stall, and whose pauses outlast its block time.
fn builder(url: impl Into<String>) -> Builder {
    RedisMutex::builder(url)
        .expiry(LONG_LEASE)
        .longest_lease(BEYOND_PATIENCE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
}

fn connect(url: impl Into<String>) -> RedisMutex {
    builder(url).connect().unwrap()
}

/// With the default `reply_timeout`, for a test in which a server is silent.
fn impatient(url: impl Into<String>) -> Builder {
    builder(url).reply_timeout(DEFAULT_REPLY_TIMEOUT)
}

fn connect_impatient(url: impl Into<String>) -> RedisMutex {
    impatient(url).connect().unwrap()
}

/// A primary that is about to die, and two clients.
struct Setup {
    mutex: RedisMutex,
    other: RedisMutex,
    /// Longer than the failover takes: holders have to reach the new primary within it.
    lease: Duration,
    /// One that was locked before, one with a holder that lives, one with a holder that has gone,
    /// one that is free.
    keys: [String; 4],
}

/// P15 and P16 where nobody acknowledges: the living keep their locks, and nobody gets what may
/// still be held. `dies`: the primary dies with the grants that it makes meanwhile, and another one
/// takes over.
fn living_keep_their_locks<'a>(setup: &Setup, dies: impl FnOnce(&mut dyn FnMut()) -> &'a Server) {
    let Setup { mutex, other, lease, keys: [before, held, orphan, free] } = setup;
    // The era record and the declarations are there before anything is forgotten.
    for key in [before, held, orphan] {
        mutex.acquire(key).unwrap().release().unwrap();
    }
    let (mut guard, mut orphaned) = (None, None);
    let new = dies(&mut || {
        guard = Some(mutex.acquire(held).unwrap());
        orphaned = Some(Instant::now());
        mutex.acquire(orphan).unwrap().leak();
    });
    let (guard, orphaned) = (guard.unwrap(), orphaned.unwrap());
    assert!(!new.admin().exists(orphan), "it has heard of the last grants");
    let acquiring = |key: &String| {
        let (other, key) = (other.clone(), key.clone());
        thread::spawn(move || (other.acquire(key).unwrap(), Instant::now()))
    };
    let (next, heir) = (acquiring(held), acquiring(orphan));

    eventually(|| new.admin().get(held).as_deref() == Some(guard.value()));
    assert!(guard.is_valid());
    let error = other.try_acquire(free).unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
    assert!(error.to_string().contains("paused for"), "{error}");
    let left = other.inspect(free).unwrap().settles.unwrap();
    assert!(left <= *lease + Duration::from_millis(1), "{left:?}");
    assert!(!next.is_finished() && !heir.is_finished());

    let released = Instant::now();
    guard.release().unwrap();
    let (next, acquired) = next.join().unwrap();
    assert!(acquired >= released, "two holders");
    assert!(
        other.inspect(free).unwrap().settles.is_some(),
        "a lock whose holder has shown itself is handed on during the pause"
    );
    next.release().unwrap();

    // The lease of a holder that is gone is waited for, to its end.
    let (heir, acquired) = heir.join().unwrap();
    assert!(acquired - orphaned > *lease - *lease / 50, "{:?}", acquired - orphaned);
    heir.release().unwrap();
}

//! Compile-time checks that the public types and futures can be sent to other threads.

#![cfg(all(feature = "blocking", feature = "tokio"))]
#![allow(dead_code, reason = "compiling it is the test")]

use redismutex::{
    Builder, Cause, DowngradeError, Error, Fence, Guard, Holder, Inspection, Key, LastRun, Lease,
    Loss, MultiGuard, Once, RedisMutex, Schedule, Shares, Turn, Waiter, blocking, event_loop,
};
use std::time::Duration;

const fn is_shared<T: Send + Sync + 'static>() {}
const fn is_cloned<T: Clone>() {}
const fn is_error<T: std::error::Error + Send + Sync + 'static>() {}
fn is_sent(_: impl Send) {}

const _: () = {
    is_shared::<RedisMutex>();
    is_shared::<Guard>();
    is_shared::<(MultiGuard, blocking::MultiGuard, Shares)>();
    is_shared::<Turn>();
    is_shared::<Once>();
    is_shared::<blocking::RedisMutex>();
    is_shared::<blocking::Guard>();
    is_shared::<blocking::Turn>();
    is_shared::<blocking::Server>();
    is_shared::<event_loop::Connection>();
    is_shared::<(Builder, blocking::Builder, Schedule)>();
    is_shared::<(Error, Cause, Loss)>();
    is_shared::<(Fence, Key, Lease, LastRun)>();
    is_shared::<(Holder, Waiter, Inspection)>();

    is_error::<DowngradeError>();
    is_error::<DowngradeError<blocking::Guard>>();

    is_cloned::<(RedisMutex, blocking::RedisMutex, Lease)>();
    is_cloned::<(Builder, blocking::Builder, Schedule)>();
    is_cloned::<(Fence, Key, Cause, Loss)>();
};

/// An executor with several threads moves futures between them.
fn futures_are_sent(mutex: &RedisMutex, mut guard: Guard, turn: Turn) {
    is_sent(mutex.acquire("key"));
    is_sent(mutex.try_acquire("key"));
    is_sent(mutex.adopt("key", "value"));
    is_sent(mutex.once("key", Duration::from_secs(1)));
    is_sent(mutex.with("key", async || ()));
    is_sent(mutex.inspect("key"));
    is_sent(mutex.release_by_force("key"));
    is_sent(guard.lost());
    is_sent(guard.extend(Duration::from_secs(1)));
    is_sent(guard.release());
    is_sent(turn.finish(0));
}

fn futures_of_several_keys_and_downgrades_are_sent(
    mutex: &RedisMutex,
    mut all: MultiGuard,
    guard: Guard,
    keys: &[String],
) {
    is_sent(async { mutex.acquire_all(keys.iter().map(|key| key.trim())).await });
    is_sent(mutex.try_acquire_all(keys));
    is_sent(all.lost());
    is_sent(all.extend(Duration::from_secs(1)));
    is_sent(all.release());
    is_sent(guard.downgrade());
}

/// A program that ignores `Once` would run its job on every host.
#[deny(unfulfilled_lint_expectations)]
#[expect(unused_must_use)]
async fn once_must_be_used(mutex: &RedisMutex) -> Result<(), Error> {
    mutex.once("key", Duration::from_secs(1)).await?;
    Ok(())
}

/// A program that ignores one of these would work on after a loss.
#[deny(unfulfilled_lint_expectations)]
fn checks_must_be_used(guard: &blocking::Guard, all: &blocking::MultiGuard, lease: &Lease) {
    #[expect(unused_must_use)]
    guard.is_valid();
    #[expect(unused_must_use)]
    all.is_valid();
    #[expect(unused_must_use)]
    lease.is_valid();
    #[expect(unused_must_use)]
    lease.loss();
    #[expect(unused_must_use)]
    guard.lost_within(Duration::ZERO);
    #[expect(unused_must_use)]
    all.lost_within(Duration::ZERO);
    #[expect(unused_must_use)]
    lease.lost_within(Duration::ZERO);
}

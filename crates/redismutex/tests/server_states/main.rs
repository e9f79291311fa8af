//! Server states that refuse some or all commands of a lock. The error names the remedy, and locks
//! work again once the state ends.

#![cfg(all(feature = "blocking", feature = "tokio"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod busy_error;
#[cfg(feature = "tracing")]
#[path = "../support/events.rs"]
mod events;
#[cfg(all(unix, feature = "tracing"))]
mod exit;
#[cfg(feature = "tracing")]
mod fallbacks;
mod login;
mod one_address;
mod out_of_memory;
mod permissions;
#[cfg(feature = "tracing")]
#[path = "../support/remote.rs"]
mod remote;
mod restarts;
mod roles;
mod shares;
mod states;
#[path = "../support/mod.rs"]
mod support;
mod transient;
#[cfg(feature = "tracing")]
mod warnings;
#[cfg(feature = "tracing")]
mod young;

use redismutex::blocking::{Builder, RedisMutex};
use redismutex_testkit::{LONG_LEASE, PATIENCE};

fn builder(url: impl Into<String>) -> Builder {
    RedisMutex::builder(url).expiry(LONG_LEASE).block_time(PATIENCE).reply_timeout(PATIENCE)
}

//! Dropping a future at any await, or a guard anywhere, leaves nothing behind.

#![cfg(feature = "tokio")]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod dropped;
mod sweep;

use redismutex_testkit::{Admin, LONG_LEASE, ms};
use std::time::Instant;

/// Whether it comes true long before a `LONG_LEASE` would end.
fn soon(mut is_so: impl FnMut() -> bool) -> bool {
    let until = Instant::now() + LONG_LEASE / 2;
    while !is_so() {
        if Instant::now() > until {
            return false;
        }
        std::thread::sleep(ms(5));
    }
    true
}

/// What is left in the server beside fences and declared leases, which expire.
fn left_over(admin: &Admin) -> Vec<String> {
    let mut keys = admin.keys_matching("*");
    keys.retain(|key| !key.ends_with(":grant") && !key.ends_with("}:leases"));
    keys
}

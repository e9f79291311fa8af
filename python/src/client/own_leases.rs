//! The leases that were granted through users' clients, so that an error can recognise them.

use redismutex_core::engine::Lease;
use redismutex_core::sync::{Mutex, try_lock};
use std::sync::{Arc, Weak};

/// How many of the latest leases an error looks at, so that its cost has a bound.
const SEARCHED_LEASES: usize = 2000;

/// Nobody waits for this mutex, because a forked child may have inherited it locked. A lease that
/// is missed only costs an error its hint.
static LEASES: Mutex<Vec<Weak<Lease>>> = Mutex::new(Vec::new());

pub(super) fn add(lease: &Arc<Lease>) {
    let Some(mut leases) = try_lock(&LEASES) else { return };
    if leases.len() == leases.capacity() {
        leases.retain(|lease| lease.strong_count() > 0);
        // Room for as many again makes this walk rare.
        let live = leases.len();
        leases.shrink_to(2 * live);
        leases.reserve_exact(live);
    }
    leases.push(Arc::downgrade(lease));
}

/// Whether this process holds `key` under the owner token `token`.
pub(super) fn holds(key: &[u8], token: &str) -> bool {
    let Some(leases) = try_lock(&LEASES) else { return false };
    let latest: Vec<_> = leases.iter().rev().take(SEARCHED_LEASES).cloned().collect();
    drop(leases);
    latest.iter().filter_map(Weak::upgrade).any(|lease| lease.holds(key, token))
}

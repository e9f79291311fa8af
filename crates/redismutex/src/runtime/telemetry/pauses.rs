//! Limits the warnings about failover pauses to one for each pause and server in this process.

use crate::sys::clock;
use redismutex_core::Instant;
use redismutex_core::protocol::Fault;
use redismutex_core::sync::{Mutex, try_lock};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A reply that arrives this long after the expected end still belongs to the same pause.
const END_TOLERANCE: Duration = Duration::from_secs(1);

/// The latest pause of one server.
struct KnownPause {
    since: Option<String>,
    ends_at: Instant,
    is_young_wait: bool,
    /// The warning, until [`take_pause_warnings`] takes it.
    unread: Option<String>,
}

// Only `try_lock` is used, because a forked child may inherit the mutex in its locked state. A
// pause that is skipped for that reason is reported with the next reply.
static PAUSES: Mutex<BTreeMap<String, KnownPause>> = Mutex::new(BTreeMap::new());
static HAS_UNREAD: AtomicBool = AtomicBool::new(false);

/// Records a pause, and returns whether it is new. One that ends the wait at a young server is.
pub(super) fn record(server: &str, since: Option<&str>, fault: &Fault) -> bool {
    let Some(mut pauses) = try_lock(&PAUSES) else { return false };
    let now = clock::now();
    let ends_at = now + fault.pause_left().unwrap_or_default() + END_TOLERANCE;
    let since = since.map(str::to_owned);
    let is_young_wait = fault.is_young_wait();
    if let Some(known) = pauses.get_mut(server)
        && now < known.ends_at
        && (is_young_wait || !known.is_young_wait)
        && (since.is_none() || known.since.is_none() || since == known.since)
    {
        known.ends_at = known.ends_at.max(ends_at);
        known.since = known.since.take().or(since);
        return false;
    }
    pauses.retain(|_, known| now < known.ends_at);
    let unread = Some(fault.message.clone());
    pauses.insert(server.to_owned(), KnownPause { since, ends_at, is_young_wait, unread });
    HAS_UNREAD.store(true, Ordering::Relaxed);
    true
}

/// The warnings about failover pauses that began since the last call, for a program that does not
/// log through `tracing`. Cheap if there are none.
pub fn take_pause_warnings() -> Vec<String> {
    if !HAS_UNREAD.load(Ordering::Relaxed) {
        return Vec::new();
    }
    let Some(mut pauses) = try_lock(&PAUSES) else { return Vec::new() };
    HAS_UNREAD.store(false, Ordering::Relaxed);
    pauses.values_mut().filter_map(|known| known.unread.take()).collect()
}

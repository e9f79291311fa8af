//! Keeps the warnings about refused commands for Python, which does not log through `tracing`.

use redismutex_core::protocol::Fault;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// Bounds the list in a program that never reads it.
const MOST_UNREAD: usize = 16;

// Only `try_lock` is used, because a forked child may inherit the mutex in its locked state.
static UNREAD: Mutex<Vec<String>> = Mutex::new(Vec::new());
static HAS_UNREAD: AtomicBool = AtomicBool::new(false);

pub(super) fn record(fault: &Fault) {
    if let Some(mut unread) = UNREAD.try_lock().ok().filter(|it| it.len() < MOST_UNREAD) {
        unread.push(fault.message.clone());
        HAS_UNREAD.store(true, Ordering::Relaxed);
    }
}

/// The warnings about refused commands since the last call. Cheap if there are none.
pub fn take_refusal_warnings() -> Vec<String> {
    let unread = HAS_UNREAD.load(Ordering::Relaxed).then(|| UNREAD.try_lock().ok()).flatten();
    let Some(mut unread) = unread else { return Vec::new() };
    HAS_UNREAD.store(false, Ordering::Relaxed);
    std::mem::take(&mut unread)
}

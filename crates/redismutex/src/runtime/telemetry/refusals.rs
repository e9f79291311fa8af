//! The warnings about refused commands for Python and the command line, which do not log through
//! `tracing`.

use redismutex_core::protocol::Fault;
use redismutex_core::sync::{Mutex, try_lock};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// Bounds the list in a program that never reads it.
const MOST_UNREAD: usize = 16;

// Only `try_lock` is used, because a forked child may inherit the mutex in its locked state.
static UNREAD: Mutex<Vec<String>> = Mutex::new(Vec::new());
static HAS_UNREAD: AtomicBool = AtomicBool::new(false);

type Handler = Box<dyn Fn(&Fault) + Send + Sync>;
static HANDLER: OnceLock<Handler> = OnceLock::new();

/// Passes each warning to `handler`, instead of keeping it for [`take_refusal_warnings`].
///
/// `handler` must not block, because it may run on the thread that renews leases.
pub fn set_refusal_handler(handler: impl Fn(&Fault) + Send + Sync + 'static) {
    let _ = HANDLER.set(Box::new(handler));
}

pub(super) fn record(fault: &Fault) {
    if let Some(handler) = HANDLER.get() {
        handler(fault);
    } else if let Some(mut unread) = try_lock(&UNREAD).filter(|it| it.len() < MOST_UNREAD) {
        unread.push(fault.message.clone());
        HAS_UNREAD.store(true, Ordering::Relaxed);
    }
}

/// The warnings about refused commands since the last call. Cheap if there are none.
pub fn take_refusal_warnings() -> Vec<String> {
    let unread = HAS_UNREAD.load(Ordering::Relaxed).then(|| try_lock(&UNREAD)).flatten();
    let Some(mut unread) = unread else { return Vec::new() };
    HAS_UNREAD.store(false, Ordering::Relaxed);
    std::mem::take(&mut unread)
}

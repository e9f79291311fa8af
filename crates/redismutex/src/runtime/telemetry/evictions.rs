//! Limits the warning about a server that evicts keys to one for each server in this process.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// Bounds the memory of a program that meets ever new addresses.
const MAX_SERVERS: usize = 256;

struct EvictingServer {
    address: String,
    /// Whether [`take_eviction_warnings`] has yet to return the warning.
    is_unread: AtomicBool,
}

// No mutex: a forked child may inherit one locked, and `try_lock` would drop the only report.
static SERVERS: [OnceLock<EvictingServer>; MAX_SERVERS] = [const { OnceLock::new() }; MAX_SERVERS];
static HAS_UNREAD: AtomicBool = AtomicBool::new(false);

pub(super) fn warning(address: &str) -> String {
    format!(
        "{address}: when this server is full, it can evict a held lock, which can then have two \
         holders; hint: keep locks on a server with maxmemory-policy noeviction"
    )
}

/// Records a server that evicts keys, and returns whether it is new.
pub(super) fn record(address: &str) -> bool {
    let mut new = EvictingServer { address: address.to_owned(), is_unread: AtomicBool::new(true) };
    for slot in &SERVERS {
        let Err(rejected) = slot.set(new) else {
            HAS_UNREAD.store(true, Ordering::Release);
            return true;
        };
        if slot.get().is_some_and(|known| known.address == address) {
            return false;
        }
        new = rejected;
    }
    false
}

/// The warnings about servers that evict keys since the last call, for a program that does not log
/// through `tracing`. Cheap if there are none.
pub fn take_eviction_warnings() -> Vec<String> {
    if !(HAS_UNREAD.load(Ordering::Relaxed) && HAS_UNREAD.swap(false, Ordering::Acquire)) {
        return Vec::new();
    }
    let servers = SERVERS.iter().map_while(OnceLock::get);
    let unread = servers.filter(|server| server.is_unread.swap(false, Ordering::Relaxed));
    unread.map(|server| warning(&server.address)).collect()
}

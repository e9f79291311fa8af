//! Counts the resources that this process and its server have in use.

use redismutex_testkit::{Admin, eventually, own_threads};
use std::fs;

#[derive(Debug)]
pub(crate) struct Census {
    pub(crate) threads: usize,
    descriptors: usize,
    connections: usize,
    server_memory: u64,
    resident_kib: usize,
}

impl Census {
    pub(crate) fn take(admin: &Admin) -> Self {
        let has_procfs = redismutex_testkit::has_procfs("the counts of threads and of memory");
        Self {
            threads: if has_procfs { threads() } else { 0 },
            descriptors: entries("/dev/fd"),
            connections: admin.client_count(),
            server_memory: admin.used_memory(),
            resident_kib: if has_procfs { resident_kib() } else { 0 },
        }
    }

    /// Whether no thread, file or connection has leaked. There may be fewer than `before`, because
    /// a thread of an earlier test may still have been exiting then.
    pub(crate) fn is_back_to(&self, before: &Self) -> bool {
        self.threads <= before.threads
            && self.descriptors <= before.descriptors
            && self.connections <= before.connections
    }

    /// Allows a small margin, because these counts fluctuate.
    pub(crate) fn assert_no_more_than(&self, before: &Self) {
        // `self.threads` may include callers that are exiting, and a `redismutex-events` for each
        // late reply to a dropped guard. Only a thread that stays has leaked.
        eventually(|| threads() <= before.threads + 1);
        // A broken connection may be replaced before its resources are freed.
        assert!(self.descriptors <= before.descriptors + 2, "files: {before:?} then {self:?}");
        assert!(self.connections <= before.connections + 1, "clients: {before:?} then {self:?}");
        let grown = self.server_memory.saturating_sub(before.server_memory);
        assert!(grown < 256 * 1024, "server memory: {before:?} then {self:?}");
        let grown = self.resident_kib.saturating_sub(before.resident_kib);
        assert!(grown < 4 * 1024, "memory: {before:?} then {self:?}");
    }
}

fn entries(folder: &str) -> usize {
    fs::read_dir(folder).map_or(0, Iterator::count)
}

/// The threads of the library, of tokio and of this test, whose name an unnamed thread inherits.
/// The harness may start those of the other tests at any time.
fn threads() -> usize {
    let own = fs::read_to_string("/proc/thread-self/comm").unwrap_or_default();
    own_threads()
        .iter()
        .filter_map(|task| fs::read_to_string(task.join("comm")).ok())
        .filter(|name| *name == own || name.starts_with("redismutex") || name.starts_with("tokio"))
        .count()
}

fn resident_kib() -> usize {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

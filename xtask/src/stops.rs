//! Stops a test process and its servers at random moments, as a starved or swapping host does.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::run::{self, Result, program};

const STOP: Duration = Duration::from_secs(3);

static COUNT: AtomicU32 = AtomicU32::new(0);

/// The number of stops since the last call.
pub(crate) fn take_count() -> u32 {
    COUNT.swap(0, Ordering::Relaxed)
}

/// Stops the child process `test` and its descendants now and then, until `ended` disconnects. A
/// stop hits the servers among them, the others, or all.
pub(crate) fn repeat(test: u32, mut random: Random, ended: &Receiver<()>) -> Result {
    let has_ended = |time| ended.recv_timeout(time) != Err(RecvTimeoutError::Timeout);
    // Short delays are likelier at first, because some binaries end within a second.
    let doublings = random.below(8);
    let mut delay_ms = random.below(20 << doublings);
    while !has_ended(Duration::from_millis(delay_ms)) {
        let table = run::quietly(program("ps").args(["-A", "-o", "pid=,ppid=,stat=,comm="]))?;
        let mut chosen = family(&table, test);
        // A process that its test has stopped must stay so.
        chosen.retain(|process| !process.is_stopped);
        if chosen.iter().any(|process| process.is_server) {
            let spared = [Some(true), Some(false), None][random.below(3) as usize];
            chosen.retain(|process| Some(process.is_server) != spared);
        }
        chosen.iter().for_each(|process| process.signal(Signal::STOP));
        COUNT.fetch_add(1, Ordering::Relaxed);
        has_ended(STOP);
        // Children go on first, so that a parent does not take the stop for job control.
        chosen.iter().rev().for_each(|process| process.signal(Signal::CONT));
        delay_ms = 1000 + random.below(3000);
    }
    Ok(())
}

/// The moments and the targets of the stops of one test process.
pub(crate) struct Random(DefaultHasher);

impl Random {
    pub(crate) fn new(seed: u64, test: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        (seed, test).hash(&mut hasher);
        Self(hasher)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.0.write_u64(bound);
        self.0.finish() % bound
    }
}

#[derive(Clone, Copy)]
struct Process {
    id: u32,
    parent: u32,
    is_stopped: bool,
    is_server: bool,
}

impl Process {
    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split_whitespace();
        Some(Self {
            id: fields.next()?.parse().ok()?,
            parent: fields.next()?.parse().ok()?,
            is_stopped: fields.next()?.starts_with('T'),
            is_server: fields.any(|name| name.ends_with("-server")),
        })
    }

    fn signal(self, signal: Signal) {
        if let Some(pid) = self.id.try_into().ok().and_then(Pid::from_raw) {
            // It may have exited.
            let _ = kill_process(pid, signal);
        }
    }
}

/// The process `root` and its descendants in a `table` of `ps`, parents before their children.
fn family(table: &str, root: u32) -> Vec<Process> {
    let all: Vec<_> = table.lines().filter_map(Process::parse).collect();
    let mut family: Vec<_> = all.iter().copied().filter(|process| process.id == root).collect();
    let mut next = 0;
    while let Some(parent) = family.get(next).map(|process| process.id) {
        family.extend(all.iter().filter(|process| process.parent == parent));
        next += 1;
    }
    family
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_test_and_its_descendants_are_chosen() {
        let table = "1 0 Ss init\n5 30 T valkey-server\n20 1 S xtask\n30 20 Sl contract\n\
                     31 20 S table\n40 1 S redis-server\n50 30 S sh\n51 50 S sleep\n";
        let family = super::family(table, 30);
        let seen: Vec<_> = family.iter().map(|it| (it.id, it.is_server, it.is_stopped)).collect();
        assert_eq!(
            seen,
            [(30, false, false), (5, true, true), (50, false, false), (51, false, false)]
        );
        assert!(super::family(table, 99).is_empty());
    }
}

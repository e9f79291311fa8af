//! Counts the CPU time of each step's subprocesses. Steps run side by side, so `getrusage` cannot
//! tell whose children have used it.

use std::cell::RefCell;
use std::io::{self, Read};
use std::process::{Child, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

/// The unit of times in `/proc`, which Linux fixes for all programs.
const TICKS_PER_SECOND: u64 = 100;

thread_local! {
    static CURRENT: RefCell<Meter> = RefCell::default();
}

/// The ticks of the subprocesses that have ended, with those of the descendants they waited for.
#[derive(Clone, Default)]
pub(crate) struct Meter(Arc<AtomicU64>);

impl Meter {
    /// The meter of this thread, for the threads that it starts.
    pub(crate) fn current() -> Self {
        CURRENT.with_borrow(Self::clone)
    }

    /// Charges this meter with the subprocesses that `work` waits for on this thread.
    pub(crate) fn during<T>(&self, work: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(self.clone());
        let outcome = work();
        CURRENT.set(outer);
        outcome
    }

    /// `None` on a system without `/proc`.
    pub(crate) fn seconds(&self) -> Option<u64> {
        cfg!(target_os = "linux").then(|| self.0.load(Ordering::Relaxed) / TICKS_PER_SECOND)
    }
}

/// As [`Child::wait_with_output`], and charges this thread's meter.
pub(crate) fn wait_with_output(mut child: Child) -> io::Result<Output> {
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let (stdout, stderr) = thread::scope(|scope| {
        let stderr = scope.spawn(|| read_all(stderr));
        (read_all(stdout), stderr.join().expect("reading does not panic"))
    });
    // A process keeps its entry in `/proc` until it is reaped.
    let stays = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    let _ = waitid(WaitId::Pid(Pid::from_child(&child)), stays);
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).unwrap_or_default();
    Meter::current().0.fetch_add(ticks(&stat), Ordering::Relaxed);
    Ok(Output { status: child.wait()?, stdout: stdout?, stderr: stderr? })
}

fn read_all(pipe: Option<impl Read>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    pipe.map(|mut pipe| pipe.read_to_end(&mut bytes)).transpose()?;
    Ok(bytes)
}

/// The sum of `utime`, `stime`, `cutime` and `cstime` in a line of `/proc/PID/stat`.
fn ticks(stat: &str) -> u64 {
    const FIELDS_BEFORE_UTIME: usize = 11;
    let (_, after_name) = stat.rsplit_once(") ").unwrap_or_default();
    let times = after_name.split(' ').skip(FIELDS_BEFORE_UTIME).take(4);
    times.filter_map(|time| time.parse::<u64>().ok()).sum()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::sync::atomic::Ordering;

    use super::Meter;
    use crate::run::{program, run};

    #[test]
    fn meter_is_charged_with_a_grandchild_and_not_while_another_counts() {
        let (outer, inner) = (Meter::default(), Meter::default());
        let spin = "(i=0; while [ $i -lt 100000 ]; do i=$((i + 1)); done); true";
        outer.during(|| inner.during(|| run(program("sh").args(["-c", spin])))).unwrap();
        assert!(inner.0.load(Ordering::Relaxed) > 0);
        assert_eq!(outer.0.load(Ordering::Relaxed), 0);
    }
}

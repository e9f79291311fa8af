//! Checks that each thread locks mutexes in the order of their ranks. Only our tests compile this.

use super::rank::{AROUND_PYTHON, LEAF, Rank};
use std::backtrace::Backtrace;
use std::cell::Cell;
use std::fs::OpenOptions;
use std::io::Write as _;

/// Names a file that gets each report too, because no test may look at a background process.
const REPORT_FILE_VARIABLE: &str = "LOCK_ORDER_REPORTS";

thread_local! {
    /// For each rank, the kind of mutex that this thread holds. It has no destructor, so it also
    /// works in those of other thread-locals.
    static HELD: [Cell<Option<&'static str>>; LEAF + 1] =
        const { [const { Cell::new(None) }; LEAF + 1] };
}

/// An entry of [`HELD`], which is removed on drop.
pub(super) struct Held(Rank);

/// Records that this thread is about to lock a mutex of `kind`.
pub(super) fn hold(rank: Rank, kind: &'static str) -> Held {
    let first_forbidden = if rank == AROUND_PYTHON { rank + 1 } else { rank };
    HELD.with(|held| {
        if let Some(outer) = held[first_forbidden..].iter().find_map(Cell::get) {
            abort(outer, kind);
        }
        held[rank].set(Some(kind));
    });
    Held(rank)
}

impl Drop for Held {
    fn drop(&mut self) {
        HELD.with(|held| held[self.0].set(None));
    }
}

/// A panic would fail no test, because the watchdog, the timer and the reactor catch panics.
fn abort(outer: &str, inner: &str) -> ! {
    let report = format!(
        "lock order violated: {inner} while holding {outer}\n\
         Unlock that first, or give it a lower rank in the core's sync/rank.rs.\n{}\n",
        Backtrace::force_capture()
    );
    if let Some(path) = std::env::var_os(REPORT_FILE_VARIABLE) {
        let file = OpenOptions::new().append(true).open(path);
        let _ = file.and_then(|mut file| file.write_all(report.as_bytes()));
    }
    // The test harness captures `eprint!`, and would lose the report in the abort.
    let _ = std::io::stderr().write_all(report.as_bytes());
    std::process::abort()
}

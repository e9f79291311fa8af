//! Runs the steps of the gate: each at most once, and after the steps that it needs.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, OnceLock};
use std::thread;
use std::time::Duration;

use super::times;
use crate::run::{self, Result};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

/// The names of the steps in progress.
static RUNNING: Mutex<Vec<&str>> = Mutex::new(Vec::new());

pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    needs: &'static [&'static Step],
    action: fn() -> Result,
    outcome: OnceLock<Result>,
}

/// Steps that run one after another, at the same time as the other lanes.
#[derive(Clone, Copy)]
pub(super) enum Lane<'a> {
    Foreground(&'a [&'a Step]),
    /// Runs only while a core is idle, so that it does not slow down tests that watch the clock.
    Background(&'a [&'a Step]),
}

impl Step {
    pub(super) const fn new(
        name: &'static str,
        about: &'static str,
        needs: &'static [&'static Self],
        action: fn() -> Result,
    ) -> Self {
        Self { name, about, needs, action, outcome: OnceLock::new() }
    }

    /// If another lane has begun this step, waits for its outcome.
    fn run(&self) -> Result {
        self.outcome.get_or_init(|| self.run_needs().and_then(|()| self.run_action())).clone()
    }

    fn run_needs(&self) -> Result {
        let outcome = self.needs.iter().try_for_each(|step| step.run());
        outcome.map_err(|why| format!("{} did not run, because {why}", self.name))
    }

    fn run_action(&self) -> Result {
        let name = self.name;
        println!("{name}: {}", self.about);
        RUNNING.lock().expect("no step panics").push(name);
        let outcome = times::measure(name, self.action);
        RUNNING.lock().expect("no step panics").retain(|other| *other != name);
        outcome
    }
}

impl<'a> Lane<'a> {
    pub(super) fn steps(self) -> &'a [&'a Step] {
        match self {
            Self::Foreground(steps) | Self::Background(steps) => steps,
        }
    }

    /// Returns the failures.
    fn run(self) -> Vec<String> {
        if matches!(self, Self::Background(_)) {
            yield_to_other_threads();
        }
        self.steps().iter().filter_map(|step| step.run().err()).collect()
    }
}

/// Gives this thread, and the processes that it starts, the policy `SCHED_IDLE`. Unlike the lowest
/// `nice`, that lets any other thread preempt it at once.
#[cfg(target_os = "linux")]
fn yield_to_other_threads() {
    let thread = rustix::thread::gettid().to_string();
    if let Err(why) = run::quietly(run::program("chrt").args(["--idle", "--pid", "0", &thread])) {
        println!("  the background steps have the priority of the tests, because {why}");
    }
}

/// Elsewhere a priority belongs to the whole process.
#[cfg(not(target_os = "linux"))]
fn yield_to_other_threads() {}

/// Runs every step whose needs are met, even after a failure.
pub(super) fn run_lanes(lanes: &[Lane<'_>]) -> Result {
    thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                println!("  still running: {}", RUNNING.lock().expect("no step panics").join(", "));
            }
        });
        let threads: Vec<_> = lanes.iter().map(|lane| scope.spawn(|| lane.run())).collect();
        let failures = threads.into_iter().flat_map(|it| it.join().expect("no step panics"));
        run::all_passed(failures.collect())
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::{Lane, Step, run_lanes};

    #[test]
    fn failed_need_runs_once_and_fails_only_its_dependents() {
        static BUILDS: AtomicU32 = AtomicU32::new(0);
        static BUILD: Step = Step::new("build", "", &[], || {
            BUILDS.fetch_add(1, Ordering::Relaxed);
            Err("typo".to_owned())
        });
        static TESTS: Step = Step::new("tests", "", &[&BUILD], || Ok(()));
        static LINT: Step = Step::new("lint", "", &[], || Ok(()));
        let outcome = run_lanes(&[Lane::Foreground(&[&TESTS, &LINT]), Lane::Foreground(&[&BUILD])]);
        let failures = "tests did not run, because build FAILED: typo\nbuild FAILED: typo";
        assert_eq!(outcome, Err(failures.to_owned()));
        assert_eq!(BUILDS.load(Ordering::Relaxed), 1);
        assert_eq!(LINT.outcome.get(), Some(&Ok(())));
    }
}

//! `cargo xtask slow` without a name: every slow check that this machine can run, one at a time.

use std::time::Instant;

use clap::Parser as _;

use super::progress::{Progress, Verdict};
use super::{Check, needs};
use crate::run::{self, Result, cargo};
use crate::{platforms, servers};

/// The arguments of each run, apart from the steps of `platforms`. Those about safety come first.
const RUNS: &[&str] = &[
    "simulate",
    "simulate --weather failovers --seeds 1500",
    "simulate --unequal --weather failovers --seeds 300",
    "simulate --unequal --weather restarts --seeds 300",
    "simulate --failovers 100000",
    "simulate --arrivals",
    "mutants",
    "tests",
    "partitions",
    "failovers",
    "failovers --planned",
    "failovers --rules",
    "failovers --shares",
    "chaos",
    "chaos --threads",
    "chaos --busy-host",
    "chaos --topology sentinel",
    "chaos --topology cluster",
    "chaos --topology quorum",
    "recovery",
    "habits",
    "growth",
    "tokens",
    "settings",
    "alerts",
    "frameworks",
    "matrix",
    "newest",
    "stress",
    "fuzz",
    "features",
    "lowest",
    "installs",
    "windows",
];

/// The host on which the slow checks run. A test replaces it.
trait Machine {
    /// Fails with what `run` needs and this machine lacks.
    fn require(&self, run: &str) -> Result;
    /// Fails if the run is interrupted.
    fn perform(&self, run: &str) -> Result<Verdict>;
}

struct ThisMachine;

#[derive(Debug, Default, PartialEq)]
struct Summary {
    passed: Vec<String>,
    failed: Vec<String>,
    /// Each run with what it lacks.
    not_run: Vec<String>,
}

pub(super) fn run() -> Result {
    let progress = Progress::of_this_commit()?;
    servers::install_tools()?;
    servers::command()?;
    resume(&runs(), progress, &ThisMachine)?.report()
}

fn runs() -> Vec<String> {
    // Each step has its own run, because a machine may lack the compiler for only some.
    let steps = platforms::STEPS.iter().map(|(name, _)| format!("platforms --only {name}"));
    RUNS.iter().map(|run| (*run).to_owned()).chain(steps).collect()
}

/// Performs the runs that `progress` has no verdict of. A failure is not repeated, because a pass
/// by chance would hide it.
fn resume(runs: &[String], mut progress: Progress, machine: &impl Machine) -> Result<Summary> {
    let mut summary = Summary::default();
    for (run, number) in runs.iter().zip(1..) {
        println!("\n== {number} of {}: {run}", runs.len());
        let verdict = if let Some(verdict) = progress.verdict(run) {
            println!("{verdict:?} before the interruption");
            verdict
        } else if let Err(lack) = machine.require(run) {
            println!("It {lack}");
            summary.not_run.push(format!("{run}: {lack}"));
            continue;
        } else {
            let verdict = machine.perform(run)?;
            progress.record(run, verdict)?;
            verdict
        };
        match verdict {
            Verdict::Passed => summary.passed.push(run.clone()),
            Verdict::Failed => summary.failed.push(run.clone()),
        }
    }
    progress.finish();
    Ok(summary)
}

impl Machine for ThisMachine {
    fn require(&self, run: &str) -> Result {
        needs::require(&Check::parse_from(run.split(' ')))
    }

    /// Each run gets a process of its own, since `stress` leaves busy threads behind.
    fn perform(&self, run: &str) -> Result<Verdict> {
        let start = Instant::now();
        let status = run::status(cargo().args(["xtask", "slow"]).args(run.split(' ')))?;
        let verdict = match status.code() {
            Some(0) => Verdict::Passed,
            Some(_) => Verdict::Failed,
            None => {
                return Err(format!("{run} was interrupted ({status}). Run this again to resume"));
            }
        };
        println!("{verdict:?} after {} s", start.elapsed().as_secs());
        Ok(verdict)
    }
}

impl Summary {
    fn report(&self) -> Result {
        let groups =
            [("Passed", &self.passed), ("Could not run", &self.not_run), ("FAILED", &self.failed)];
        for (heading, runs) in groups.iter().filter(|(_, runs)| !runs.is_empty()) {
            println!("\n{heading}:\n  {}", runs.join("\n  "));
        }
        match self.failed.first() {
            None => Ok(()),
            Some(run) => Err(format!("slow checks failed. To repeat one: cargo xtask slow {run}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use clap::CommandFactory as _;

    use super::*;

    /// Lacks what `impossible` needs, fails `wrong`, and is interrupted in one run.
    struct Scripted {
        interrupted: Option<&'static str>,
        performed: RefCell<Vec<String>>,
    }

    impl Machine for Scripted {
        fn require(&self, run: &str) -> Result {
            if run == "impossible" { Err("needs a tool".to_owned()) } else { Ok(()) }
        }

        fn perform(&self, run: &str) -> Result<Verdict> {
            self.performed.borrow_mut().push(run.to_owned());
            match run {
                _ if self.interrupted == Some(run) => Err("interrupted".to_owned()),
                "wrong" => Ok(Verdict::Failed),
                _ => Ok(Verdict::Passed),
            }
        }
    }

    #[test]
    fn interrupted_call_resumes_and_keeps_its_failures() {
        let file = std::env::temp_dir().join(format!("xtask-slow-{}", std::process::id()));
        let runs = ["right", "wrong", "impossible", "right --long"].map(str::to_owned);
        let call = |interrupted| {
            let machine = Scripted { interrupted, performed: RefCell::default() };
            let summary = resume(&runs, Progress::open(file.clone()), &machine);
            (summary, machine.performed.into_inner())
        };
        assert!(call(Some("right --long")).0.is_err());

        let (summary, performed) = call(None);
        assert_eq!(performed, ["right --long"]);
        let summary = summary.expect("nothing interrupts it");
        assert_eq!(summary.passed, ["right", "right --long"]);
        assert_eq!(summary.failed, ["wrong"]);
        assert_eq!(summary.not_run, ["impossible: needs a tool"]);
        assert!(summary.report().is_err());

        assert_eq!(call(None).1, ["right", "wrong", "right --long"], "a whole call is forgotten");
    }

    #[test]
    fn each_check_has_a_run_that_parses() {
        for run in runs() {
            assert!(Check::try_parse_from(run.split(' ')).is_ok(), "{run}");
        }
        for check in Check::command().get_subcommands().map(clap::Command::get_name) {
            assert!(runs().iter().any(|run| run.split(' ').next() == Some(check)), "{check}");
        }
    }

    #[test]
    fn each_run_is_in_a_workflow() {
        let gate = include_str!("../../../.github/workflows/gate.yml");
        let nightly = include_str!("../../../.github/workflows/nightly.yml");
        let nightly = nightly.replace(" --from \"$FIRST_SEED\"", "");
        let items = nightly.lines().filter_map(|line| line.strip_prefix("          - "));
        let commands = gate.lines().filter_map(|line| Some(line.split_once("xtask slow ")?.1));
        let mut scheduled: Vec<_> = items.chain(commands).collect();
        let mut wanted = [RUNS, &["platforms"]].concat();
        scheduled.sort_unstable();
        wanted.sort_unstable();
        assert_eq!(scheduled, wanted);
    }
}

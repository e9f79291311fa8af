//! `cargo xtask job`: the gate in parts, which a workflow runs on several machines.
//!
//! A step that no job names belongs to [`Job::Others`], so none can be forgotten.

use clap::ValueEnum;

use super::steps::{Lane, Step, run_lanes};
use super::{CHAOS, CI, DEMO, PYTHON, PYTHON_TIMED, RUST, RUST_HEAVY};
use super::{Suite, run_stages, signals, times};
use crate::run::Result;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Job {
    /// `cargo xtask test`
    Main,
    /// The other tests of Python
    Python,
    /// The other tests of Rust on real servers
    Rust,
    /// Every other step of `cargo xtask ci`
    Others,
}

/// Runs `job`, or prints the names of all jobs as a JSON list.
pub(crate) fn command(job: Option<Job>) -> Result {
    match job {
        None => {
            let values = Job::value_variants().iter().filter_map(Job::to_possible_value);
            println!("{:?}", values.map(|it| it.get_name().to_owned()).collect::<Vec<_>>());
            Ok(())
        }
        Some(Job::Main) => super::command(Suite::Main, None),
        Some(job) => {
            signals::reset_for_children()?;
            let outcome = run_stages(&CI, |stage| job.run_its_part_of(stage));
            times::report(Suite::Rest.command())?;
            outcome
        }
    }
}

impl Job {
    fn of(step: &Step) -> Self {
        let is_among = |steps: &[&Step]| steps.iter().any(|it| it.name == step.name);
        if is_among(&[&PYTHON, &PYTHON_TIMED]) {
            Self::Python
        } else if is_among(&[&RUST, &RUST_HEAVY, &CHAOS, &DEMO]) {
            Self::Rust
        } else {
            Self::Others
        }
    }

    /// Each step also runs those that it needs, whichever job has them.
    fn run_its_part_of(self, stage: &[Lane<'static>]) -> Result {
        let own_steps = |lane: &Lane<'static>| -> Vec<_> {
            lane.steps().iter().copied().filter(|step| Self::of(step) == self).collect()
        };
        let steps: Vec<_> = stage.iter().map(own_steps).collect();
        run_lanes(&steps.iter().map(|steps| Lane::Foreground(steps)).collect::<Vec<_>>())
    }
}

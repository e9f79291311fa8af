//! The commands and their options. The comments are the text of `cargo xtask help`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Parser;

use crate::test::{self, Suite};
use crate::{demo, slow};

/// The development commands of redismutex. The gate is `test` and `ci`
#[derive(Parser)]
#[command(bin_name = "cargo xtask", name = "xtask")]
pub(crate) enum Task {
    /// See eight processes take turns on one key
    Demo(demo::Options),
    /// Run the main tests, which change nothing outside the checkout and the caches
    Test {
        /// Run one step
        #[arg(long, value_name = "STEP", value_parser = test::step_names(Suite::Main))]
        only: Option<String>,
    },
    /// Run the rest of the gate. As root, this installs Debian's tools for the tests
    Ci {
        /// Run one step
        #[arg(long, value_name = "STEP", value_parser = test::step_names(Suite::Rest))]
        only: Option<String>,
    },
    /// Run one part of the gate, or list the parts for a workflow
    Job { job: Option<test::jobs::Job> },
    /// Run one slow check, or else all that this machine can. Those resume after an interruption
    Slow {
        #[command(subcommand)]
        check: Option<slow::Check>,
    },
    /// Check the format, links and imports, and run ruff, mypy, ShellCheck, clippy and rustdoc
    Check,
    /// Fetch the test servers into target/servers/
    Servers {
        /// Also fetch Redis 7.2 and 8.8 and Valkey 9.0, which the gate does not need
        #[arg(long)]
        more: bool,
    },
    /// Run a program with the last release and with today's code
    Released {
        /// Also install this Python package, such as redis==5.3.1
        #[arg(long = "with", value_name = "PACKAGE")]
        packages: Vec<String>,
        /// The program and its arguments
        #[arg(last = true)]
        program: Vec<OsString>,
    },

    /// Measure, and write docs/internals/benchmarks.md
    Bench {
        /// Measure one round of each workload, and mark the page as rough
        #[arg(long)]
        quick: bool,
        /// Only write the page again from the last results
        #[arg(long)]
        page: bool,
        /// Instead, print how long the recipes for rate limits delay other work
        #[arg(long, exclusive = true)]
        frameworks: bool,
        /// Instead, play a month of restarts and failovers against a service, and write its table
        #[arg(long, exclusive = true)]
        month: bool,
    },
    /// Try other lock libraries under faults, and write docs/internals/benchmarks.md
    Scoreboard,
    /// Draw docs/images/ with the program's own code
    Pictures {
        /// Only check that they are up to date
        #[arg(long)]
        check: bool,
    },
    /// Build the documents as a searchable site in target/site/
    Site,

    /// Write THIRD-PARTY-NOTICES again, after a change of dependencies
    Notices,
    /// Build the static program, its Debian package and its image in target/package/
    Package {
        /// Build for another architecture
        #[arg(long, value_name = "TRIPLE")]
        target: Option<String>,
    },
    /// Build the sdist and a manylinux wheel of the last commit in target/dist/
    Wheel,
    /// Build and verify all release artifacts
    Release,

    /// Run the demo's server until standard input ends
    #[command(hide = true)]
    KeepServer { binary: PathBuf, directory: PathBuf },
}

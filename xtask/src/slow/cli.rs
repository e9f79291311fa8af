//! The slow checks and their options. The comments are the text of `cargo xtask help slow`.

use clap::builder::PossibleValuesParser;
use clap::{Args, Parser};

use crate::{frameworks, platforms, test, windows};

#[derive(Parser)]
#[command(no_binary_name = true)]
pub(crate) enum Check {
    /// Run the tests that the gate leaves out as slow, and those with older versions of redis-py
    Tests,
    /// Kill holders at random, and check the history
    Chaos(Chaos),
    /// Let real servers fail over, and compare with a plain lock
    Failovers(Failovers),
    /// Cut real networks, and compare with a plain lock (needs root, ip and nft)
    Partitions,
    /// Check that running clients recover from each fault (needs root or user namespaces)
    Recovery(Recovery),
    /// Check that each plausible way to write a lock is protected, or its author is told
    Habits {
        /// Run only the cells that match
        #[arg(long, value_name = "REGEX")]
        only: Option<String>,
        /// Also print each program and its output
        #[arg(long)]
        show: bool,
    },
    /// Check that repeated calls leave no growing number of objects, connections or keys (Linux)
    Growth {
        /// Run only the rows that match, such as 'asyncio . native.*denied'
        #[arg(long, value_name = "REGEX")]
        only: Option<String>,
    },
    /// Check that locks survive expiring tokens, also with the recipes and real SDKs (Linux)
    Tokens {
        /// Run only the rows that match, such as 'recipe for Azure' or 'cluster . asyncio'
        #[arg(long, value_name = "REGEX")]
        only: Option<String>,
    },
    /// Check that no setting, ACL or renamed command of a server allows two holders in silence
    Settings {
        /// Run only the cells that match, such as 'renamed EVAL .*cluster.*valkey'
        #[arg(long, value_name = "REGEX")]
        only: Option<String>,
        /// Also print what happened in each cell
        #[arg(long)]
        show: bool,
        /// The most cells that run at once [default: 48]
        #[arg(long)]
        jobs: Option<u32>,
    },
    /// Check the alerts with a real Prometheus and real exporters
    Alerts,
    /// Run real Python software on our locks, and redis-py's own tests (Linux)
    Frameworks {
        /// Run one step
        #[arg(long, value_name = "STEP", value_parser = names(frameworks::STEPS))]
        only: Option<String>,
    },
    /// Simulate every kind of fault in virtual time, and check every promise
    Simulate(Simulate),
    /// Check that the simulation detects each deliberate bug
    Mutants {
        /// The first seed
        #[arg(long, value_name = "SEED", default_value_t = 0)]
        from: u64,
    },
    /// Fuzz the parsers under a memory limit (needs cargo-fuzz)
    Fuzz {
        /// How long to run
        #[arg(long, default_value_t = 300)]
        seconds: u64,
    },
    /// Repeat `test`, or any tests, under load, with random stops and delays
    Stress(test::StressOptions),
    /// Test every topology on every server version
    Matrix,
    /// Compile each feature of the published crates alone
    Features,
    /// Build an application with our lowest dependencies, and try TLS with each provider
    Lowest,
    /// Run all tests of Python with the newest Python, libraries and Redis
    Newest,
    /// Lint for Windows, then test under Wine against Linux servers
    Windows {
        /// Run one step
        #[arg(long, value_name = "STEP", value_parser = names(windows::STEPS))]
        only: Option<String>,
    },
    /// Link for a Mac, test musl and other Pythons, lock on ARM, and lint the workflows
    Platforms {
        /// Run one step
        #[arg(long, value_name = "STEP", value_parser = names(platforms::STEPS))]
        only: Option<String>,
    },
    /// Install the last commit with pip, uvx, pipx and cargo, and lock with each
    Installs {
        /// Use debug builds
        #[arg(long)]
        quick: bool,
    },
}

#[derive(Args)]
pub(crate) struct Chaos {
    /// How long to run
    #[arg(long, default_value_t = 60)]
    pub(super) seconds: u64,
    /// Also let the servers of a sentinel, cluster or quorum set-up fail over, die and stall
    #[arg(long)]
    pub(super) topology: Option<String>,
    /// Instead, check that no thread of a shared mutex hangs. --topology may then be `server`
    #[arg(long)]
    pub(super) threads: bool,
    /// The faults of a run with --threads [default: random]
    #[arg(long, requires = "threads")]
    pub(super) seed: Option<u64>,
    /// Instead, lose locks among 1 500 idle and 16 busy processes
    #[arg(long, exclusive = true)]
    pub(super) busy_host: bool,
}

#[derive(Args)]
pub(crate) struct Failovers {
    /// The number of failovers
    #[arg(long, default_value_t = 30, conflicts_with = "shares")]
    pub(super) count: u64,
    /// Instead, do planned maintenance with the default settings
    #[arg(long, exclusive = true)]
    pub(super) planned: bool,
    /// Instead, check when locks must stop or pause, and when not
    #[arg(long, exclusive = true)]
    pub(super) rules: bool,
    /// Instead, use semaphores and read-write locks, with restarts and slot moves
    #[arg(long)]
    pub(super) shares: bool,
    /// The length of each of the four runs of --shares
    #[arg(long, default_value_t = 45, requires = "shares")]
    pub(super) seconds: u64,
}

#[derive(Args)]
pub(crate) struct Recovery {
    /// Run only the rows that match
    #[arg(long, value_name = "REGEX")]
    only: Option<String>,
    /// Print the rows instead
    #[arg(long)]
    list: bool,
    /// The time that a client has to recover [default: 10]
    #[arg(long, value_name = "SECONDS")]
    patience: Option<f64>,
    /// The number of rows that run at once [default: 3]
    #[arg(long)]
    jobs: Option<u32>,
    /// Also write all cells to a file
    #[arg(long, value_name = "FILE")]
    json: Option<String>,
    /// Also print the errors of excused cells
    #[arg(long)]
    verbose: bool,
}

#[derive(Args)]
pub(crate) struct Simulate {
    /// The number of runs [default: 1000]
    #[arg(long, value_name = "N")]
    seeds: Option<u64>,
    /// The first seed [default: 0]
    #[arg(long, value_name = "SEED")]
    from: Option<u64>,
    /// Replay one run, with a trace
    #[arg(long)]
    seed: Option<u64>,
    /// Make only runs with failovers, until there were this many
    #[arg(long, value_name = "N")]
    failovers: Option<u64>,
    /// Play the table of arrivals, with single events and with pairs
    #[arg(long)]
    arrivals: bool,
    /// Play only the cells that contain this text, and trace a single one
    #[arg(long, value_name = "TEXT", requires = "arrivals")]
    cell: Option<String>,
    /// Use only this mix of faults (crates/simulation/src/fault_mix.rs)
    #[arg(long, value_name = "NAME")]
    weather: Option<String>,
    /// Give every run semaphores and read locks, instead of one in three
    #[arg(long)]
    shares: bool,
    /// Give every run single flights, instead of one in four
    #[arg(long)]
    flights: bool,
    /// Give every run timed locks, instead of one in four
    #[arg(long)]
    timed: bool,
    /// Give every run of one primary the default settings, and unequal leases on a key
    #[arg(long)]
    unequal: bool,
}

/// The words after the check's name, for [`Recovery`], [`Check::Settings`] and [`Simulate`]. xtask
/// only checks their options, so that a mistake shows before the build, and another program uses
/// them.
pub(super) fn forwarded_options() -> Vec<String> {
    // The simulation takes a value only as a separate word.
    let split = |word: String| match word.split_once('=') {
        Some((name, value)) if name.starts_with("--") => vec![name.to_owned(), value.to_owned()],
        _ => vec![word],
    };
    std::env::args().skip(3).flat_map(split).collect()
}

fn names<T>(steps: &[(&'static str, T)]) -> PossibleValuesParser {
    steps.iter().map(|(name, _)| *name).into()
}

//! The results of a run, as `bench/results.json` stores them.

use crate::rounds::{PairedTimes, median};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// A whole run of the benchmarks, as saved in `results.json`.
#[derive(Serialize, Deserialize)]
pub struct Results {
    /// The hardware and the server's version.
    pub machine: String,
    /// The names and versions of the peers.
    pub peers: Vec<String>,
    /// Whether any row is from a run with `--quick`.
    pub quick: bool,
    /// How long the run took.
    pub seconds: u64,
    pub rows: Vec<Row>,
}

#[derive(Serialize, Deserialize)]
pub struct Row {
    /// The name that selects the workload on the command line.
    pub workload: String,
    /// The variant of the workload, or the library.
    pub case: String,
    #[serde(flatten)]
    pub value: Measurement,
}

#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "snake_case")]
pub enum Language {
    Rust,
    Python,
    /// Python on asyncio's own event loop.
    Asyncio,
    /// Python that gevent has patched.
    Gevent,
}

/// The part that a library has in a comparison.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Ours,
    Peer,
    Floor,
}

/// The rounds of one library on one link.
#[derive(Serialize, Deserialize)]
pub struct Series {
    /// Microseconds for each lock, in the order of the rounds.
    pub rounds_us: Vec<f64>,
    /// Further figures, by their heading on the page.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub notes: BTreeMap<String, f64>,
}

impl Series {
    pub fn median_us(&self) -> f64 {
        median(&mut self.rounds_us.clone())
    }

    /// These rounds beside those of `baseline`.
    pub fn beside(&self, baseline: &Self) -> PairedTimes {
        let rounds = self.rounds_us.iter().copied().zip(baseline.rounds_us.iter().copied());
        PairedTimes::of(&Vec::from_iter(rounds))
    }
}

/// The headings of [`Measurement::Interfaces`].
pub const INTERFACES: [&str; 7] =
    ["Rust", "`blocking`", "Python", "asyncio", "`Lock`", "`aio.Lock`", "command"];

/// What a call of a feature costs through one interface.
#[derive(Serialize, Deserialize)]
pub struct CallCost {
    pub round_trips: f64,
    /// The CPU time of client and server, in microseconds.
    pub cpu_us: f64,
    /// That time as a multiple of the one for a peer's free lock.
    pub ratio: f64,
}

impl fmt::Display for CallCost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { round_trips, cpu_us, ratio } = self;
        write!(f, "{round_trips:.1} / {cpu_us:.0} / **{ratio:.1}**")
    }
}

/// The cells of a row of [`Measurement::Interfaces`].
pub fn cells(costs: &[Option<CallCost>]) -> String {
    let cell = |cost: &Option<CallCost>| cost.as_ref().map_or("-".to_owned(), CallCost::to_string);
    Vec::from_iter(costs.iter().map(cell)).join(" | ")
}

/// One measured result. Each variant goes into a different table of `docs/internals/benchmarks.md`.
#[derive(Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Measurement {
    /// A library in a leading workload: on loopback, then through the relay.
    Library { language: Language, role: Role, links: [Series; 2] },
    /// The round trips of the two links at the end of a leading workload.
    RoundTrip { loopback_us: f64, relay_us: f64 },
    /// A library or a workload that could not be measured.
    Failure { reason: String },
    /// A time beside that of a baseline.
    Comparison {
        baseline: String,
        #[serde(flatten)]
        times: PairedTimes,
    },
    /// A feature through each of [`INTERFACES`] that has it.
    Interfaces { costs: Vec<Option<CallCost>> },
    /// A number without a baseline.
    Figure {
        amount: f64,
        decimals: usize,
        /// The text after the number.
        unit: String,
    },
    /// The cost of each of many guards, waiters or processes.
    Cost {
        /// Microseconds for each lock.
        time_us: f64,
        /// Growth of the client's resident memory.
        client_bytes: u64,
        /// Growth of the server's `used_memory`.
        server_bytes: u64,
    },
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<21} {:<27} ", self.workload, self.case)?;
        match &self.value {
            Measurement::Library { language, links, .. } => {
                let [loopback, relay] = links.each_ref().map(Series::median_us);
                write!(f, "{language:?}: {loopback:.1} µs, through the relay {relay:.1} µs")
            }
            Measurement::RoundTrip { loopback_us, relay_us } => {
                write!(f, "{loopback_us} µs, through the relay {relay_us} µs")
            }
            Measurement::Failure { reason } => write!(f, "FAILED: {reason}"),
            Measurement::Comparison {
                baseline,
                times: PairedTimes { ours_us, baseline_us, ratio, .. },
            } => {
                write!(f, "{ours_us:.1} µs, {ratio:.2} × {baseline} ({baseline_us:.1} µs)")
            }
            Measurement::Interfaces { costs } => f.write_str(&cells(costs)),
            Measurement::Figure { amount, decimals, unit } => {
                write!(f, "{amount:.decimals$} {unit}")
            }
            Measurement::Cost { time_us, client_bytes, server_bytes } => {
                write!(f, "{time_us:.0} µs, client {client_bytes} B, server {server_bytes} B")
            }
        }
    }
}

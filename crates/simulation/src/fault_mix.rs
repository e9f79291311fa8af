//! The mixes of faults that a run can have.
//!
//! All clocks run fast or slow, apart by up to 0.98 %. Connections deliver in order, late by the
//! tail of a log-normal distribution. Some processes get no messages and poll. Extensions are
//! cancelled and repeated while they are under way. Some holders offer their locks for adoption,
//! some twice.
//!
//! In the weather *failovers*, processes find the primary through Sentinels, or through an address
//! that leads to the old one for a while. In two runs of five a replica has to acknowledge each
//! lease, and clients and a replica may be cut off with the old primary and use it for seconds. In
//! one run of three the servers' clocks are seconds apart, while leases replicate with absolute end
//! times.
//!
//! Without `acknowledged_by`, the URL is plain. `world/splits.rs` describes the partitions of such
//! runs with Sentinels, and `world/isolation.rs` those behind an address.
//!
//! Servers have a `run_id`, replication ids, offsets, byte counts and a backlog, and resync by the
//! rules of Redis. The real prover reads these. A failover is planned (writes stop, the replica
//! catches up, the old primary follows), forced, done in the wrong order (the primary is demoted
//! first), or caused by the loss of the primary. In a cluster, a node keeps its clock through a
//! failover. If the URL has names, half of the failovers change the node's address.
//!
//! `cargo xtask slow simulate --failovers N` uses lean runs of *failovers* and, one in four, of
//! *slots*: two or three workers, leases of at least 0.3 s, and a failover after most grants. It
//! prints how many failovers were planned and how many were proved.

/// The faults of a run, which also determine the promises to check. `--weather` selects a mix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultMix {
    /// Tasks acquire, try, wait, extend, release, drop, cancel.
    ///
    /// Checked: every promise; a hand-off takes no longer than its messages; no lock is lost.
    Calm,
    /// Processes die or leak one after the other, some with many waiters.
    ///
    /// Checked: every promise; the first live waiter retries when the dead holder's lease expires,
    /// however long the queue is.
    Deadly,
    /// Hosts vanish with several waiters each, and the server keeps their connections and
    /// subscriptions for good; in one run of three, every second process runs the scripts of the
    /// first release with shares.
    ///
    /// Checked: every promise; no waiter gets a lock long after its block time, and none is skipped
    /// within it.
    Vanishing,
    /// Requests are delayed for up to 8 s, and arrive after their connection was closed.
    ///
    /// Checked: every promise; any lock that they acquire is released.
    Late,
    /// Connections die with requests, replies and messages in them, unnoticed by either side, or
    /// stall; processes and the server pause; processes crash; the server restarts with its data,
    /// forgets its scripts, refuses (LOADING, READONLY, NOPERM, MISCONF, OOM) or closes at each
    /// request; a replica with lag takes its place while clients stay connected to the old one;
    /// foreign locks on the same keys; executors that are late.
    ///
    /// Checked: every promise.
    Rough,
    /// As rough without failovers, and the server's clock is set back.
    ///
    /// Checked: every promise.
    SetBack,
    /// As rough without failovers, and the server loses its data.
    ///
    /// Checked: fences and ends only.
    Forgetful,
    /// A primary with two replicas, which lag by up to 4 s, dies, pauses or is replaced again and
    /// again, most of all in the moment after a grant; the new primary lacks the latest grants;
    /// planned failovers lose nothing; replicas restart, and backlogs are freed; primaries restart
    /// with all data, with old data and without any; some runs begin with a failover, before most
    /// processes begin.
    ///
    /// Checked: P15: no two guards valid at once; P16: no living holder loses its lock to a
    /// server's memory; fences, ends, and nothing is left over.
    Failovers,
    /// Three or five servers vote, each with a clock of its own; they restart with all data, with
    /// what was on the disk, or with none; half of the processes do not reach one of them for a
    /// while.
    ///
    /// Checked: no two guards valid at once, and nothing is left over.
    Quorum,
    /// A single server restarts with all data, with what was on the disk, or with none, often just
    /// after a grant; processes die with it, and their successors are new to it. In half of the
    /// runs they have no `longest_lease`.
    ///
    /// Checked: as in failovers, on the conditions of `judge/excuses.rs`.
    Restarts,
    /// Two to five primaries of a cluster; the slots of the locks and the home slots move between
    /// them, each primary is replaced by a replica with or without the last grants, frees its
    /// backlog, and restarts with all data or with none; half of the processes do not reach one of
    /// them for a while. With three or more, addresses change. In a third of the runs, a replica
    /// has to acknowledge each lease.
    ///
    /// Checked: as in failovers.
    Slots,
    /// As rough without failovers and NOPERM, and every second process uses the driver for the
    /// user's own client; no seed selects it by itself.
    ///
    /// Checked: every promise that is checked in rough; the limits on requests and connections
    /// count the engine only.
    External,
}

impl FaultMix {
    /// Finds a mix by name, ignoring case.
    pub fn named(name: &str) -> Option<Self> {
        let all = [
            Self::Calm,
            Self::Deadly,
            Self::Vanishing,
            Self::Late,
            Self::Rough,
            Self::SetBack,
            Self::Forgetful,
            Self::Failovers,
            Self::Quorum,
            Self::Restarts,
            Self::Slots,
            Self::External,
        ];
        all.into_iter().find(|it| format!("{it:?}").eq_ignore_ascii_case(name))
    }

    /// Whether servers may lose grants, and therefore pause after a failover or restart.
    pub(crate) fn forgets_grants(self) -> bool {
        matches!(self, Self::Failovers | Self::Quorum | Self::Restarts | Self::Slots)
    }
}

//! Partitions of a Sentinel service whose clients have the default settings.
//!
//! Each of the three servers of *failovers* shares a host with a Sentinel. The engine confirms the
//! primary from the Sentinels' readings and from the replicas' `lag`. Pings and acknowledgements
//! come once a second, and `down-after-milliseconds` is 3 s or 5 s.
//!
//! About half of the runs with Sentinels and without `acknowledged_by` also have partitions of 2 to
//! 14 s, between their other failovers. Lean runs have none.
//!
//! | isolated | what happens |
//! |---|---|
//! | the primary, its Sentinel and every second process | 0.1 to 1.5 s after `down-after`, the other side promotes a replica. The old primary serves its clients until up to 3 s after the partition |
//! | the same, and one replica | the same, and that replica keeps following the old primary |
//! | one replica and its Sentinel, as if their host were dead | no failover; locks go on |
//!
//! In half of the partitions of the primary, the isolated Sentinel has a `down-after` of 30 s. In
//! three of ten it restarts with its state. In three of ten, `SENTINEL FAILOVER` starts the
//! promotion after 3 s, whatever `down-after` is. Unless that Sentinel restarts, its pings are
//! answered up to 2 s before a hello tells it of the failover.
//!
//! In three of ten partitions of the primary, one process reaches every server and hears no
//! Sentinel. The judge checks P15 and P16 as in any failover, and that the Sentinels confirm a
//! running primary while at most one host is away (P10).
//!
//! Fixed scenes add `SENTINEL FAILOVER` at the start of a partition and with a client that hears no
//! Sentinel, and a holder that keeps its lock without a replica's host, without the former
//! primary's host, and without any Sentinel.
//!
//! P15 is checked on these conditions:
//!
//! - each Sentinel's `down-after-milliseconds` is at least 3 s,
//! - no Sentinel restarts without its state,
//! - pings resume before hellos only after a partition of 5 s, and at a Sentinel that has not just
//!   restarted,
//! - after a failover that does not wait for `down-after`, such as `SENTINEL FAILOVER`, no client
//!   uses the old primary in the 3 s for which an earlier confirmation may last. A lease that it
//!   grants then can outlast the pause.

use crate::mutant::InjectedBug;
use crate::time::{Nanos, SECOND, ms, nanos};
use crate::world::sentinels::last_beat;
use crate::world::{Event, World};
use std::time::Duration;

/// Sentinel's default for `down-after-milliseconds`.
pub(crate) const DEFAULT_DOWN_AFTER: Duration = ms(30_000);

/// Redis's `repl-timeout`, after which a primary drops a silent replica.
pub(super) const REPL_TIMEOUT: Nanos = 60 * SECOND;

/// A partition between some hosts and all others. A dead host is one that is isolated alone.
pub(crate) struct Split {
    pub(crate) since: Nanos,
    pub(crate) until: Nanos,
    /// The primary when the partition began.
    pub(crate) primary: usize,
    /// The isolated servers.
    pub(crate) servers: Vec<usize>,
    /// The isolated Sentinel.
    pub(crate) sentinel: Option<usize>,
    /// The isolated Sentinel's `down-after-milliseconds`.
    pub(crate) down_after: Duration,
    /// When the isolated Sentinel restarts with its state.
    pub(crate) restart: Option<Nanos>,
    /// When the isolated Sentinel's pings are answered again. Hellos and clients wait for `until`.
    pub(crate) pings_resume: Nanos,
    /// When that Sentinel gets hellos that have waited in a socket since the partition began.
    pub(crate) old_hellos: Option<Nanos>,
    /// When the others begin a failover: after their `down-after`, or at `SENTINEL FAILOVER`.
    pub(crate) failover: Nanos,
    /// The processes whose index has this parity are isolated.
    pub(crate) side: Option<usize>,
    /// This process reaches every server, and no Sentinel.
    pub(crate) deaf: Option<usize>,
    /// Whether every process reaches every server all the same.
    pub(crate) spares_clients: bool,
    /// Whether the primary sees the links to its replicas close. Otherwise they fall silent.
    pub(crate) resets_links: bool,
}

impl Split {
    fn isolates(&self, process: usize) -> bool {
        self.side == Some(process % 2)
    }

    fn reaches(&self, process: usize, server: usize) -> bool {
        let is_beside = self.isolates(process) == self.servers.contains(&server);
        is_beside || self.spares_clients || self.deaf == Some(process)
    }

    pub(crate) fn hears(&self, process: usize, sentinel: usize) -> bool {
        self.deaf != Some(process) && self.isolates(process) == (self.sentinel == Some(sentinel))
    }

    /// Whether the process hears none of the Sentinels that can replace the primary.
    pub(crate) fn misleads(&self, process: usize) -> bool {
        self.deaf == Some(process) || self.isolates(process)
    }
}

impl World {
    /// A partition of `length` that isolates `servers` and the Sentinel of the first one.
    pub(crate) fn split_of(&self, servers: &[usize], length: Nanos) -> Split {
        Split {
            since: self.now,
            until: self.now + length,
            primary: self.primary,
            servers: servers.to_vec(),
            sentinel: servers.first().copied(),
            down_after: self.plan.down_after(),
            restart: None,
            pings_resume: self.now + length,
            old_hellos: None,
            failover: self.now + nanos(self.plan.down_after()),
            side: None,
            deaf: None,
            spares_clients: false,
            resets_links: false,
        }
    }

    /// Whether the service has recovered from the last fault.
    pub(super) fn is_whole(&self) -> bool {
        let is_whole = self.servers.iter().all(|it| {
            it.number == self.primary || it.follows == Some(self.primary) && !it.has_diverged
        });
        is_whole && !self.is_failing_over && self.is_up(self.primary)
    }

    /// Starts a partition of a random kind, in which `process` may be isolated or deaf.
    pub(crate) fn split_randomly(&mut self, process: usize) {
        let primary = self.primary;
        let replica = (primary + 1 + self.rng.below(2)) % self.servers.len();
        let length = nanos(self.plan.down_after()) + self.rng.number() % (10 * SECOND) - SECOND;
        let (side, deaf) = (Some(process % 2), self.rng.chance(0.3).then_some(process));
        let mut split = match self.rng.below(5) {
            0 => self.split_of(&[replica], length),
            1 | 2 => Split { side, deaf, ..self.split_of(&[primary], length) },
            _ => Split { side, deaf, ..self.split_of(&[primary, replica], length) },
        };
        if split.servers.contains(&primary) {
            if self.rng.chance(0.5) {
                split.down_after = DEFAULT_DOWN_AFTER;
            }
            if self.rng.chance(0.3) {
                split.restart = Some(self.now + self.rng.number() % length);
            } else {
                let early = split.until - self.random_time(1, 2_000);
                split.pings_resume = early.max(self.now + 5 * SECOND);
            }
            if self.rng.chance(0.3) {
                split.failover = self.now + 3 * SECOND;
            }
        }
        self.begin_split(split);
    }

    /// Holds back all that crosses the partition. If it isolates the primary for long enough, the
    /// other Sentinels promote a replica.
    pub(crate) fn begin_split(&mut self, split: Split) {
        let Split { until, servers, side, deaf, .. } = &split;
        self.note(|_| format!("** {servers:?} split off until {until}: {side:?}, deaf {deaf:?}"));
        let Split { down_after, restart, failover, .. } = &split;
        self.note(|_| format!("** {down_after:?}, restart {restart:?}, failover {failover}"));
        self.tally.splits += 1;
        self.is_failing_over = true;
        servers.iter().for_each(|server| self.servers[*server].cut_off_until = *until);
        let elected = failover + self.random_time(100, 1_500);
        if servers.contains(&self.primary) && elected < *until {
            self.schedule(elected, Event::Elect);
        }
        self.schedule(*until, Event::Heal);
        self.split = Some(split);
        (0..self.wires.len()).for_each(|wire| self.stall_across_split(wire));
    }

    pub(crate) fn stall_across_split(&mut self, wire: usize) {
        let (process, server) = (self.wires[wire].process, self.wires[wire].server);
        if let Some(split) = self.split.as_ref().filter(|it| !it.reaches(process, server)) {
            self.stall(wire, true, true, split.until);
        }
    }

    /// The partition, if it lies between two servers.
    pub(crate) fn split_between(&self, one: usize, other: usize) -> Option<&Split> {
        self.split.as_ref().filter(|it| it.servers.contains(&one) != it.servers.contains(&other))
    }

    /// Whether INFO lists a replica. One that is silent stays for [`REPL_TIMEOUT`].
    pub(crate) fn lists(&self, primary: usize, replica: usize) -> bool {
        match self.split_between(primary, replica).filter(|it| it.primary == primary) {
            Some(it) if it.resets_links && !self.plan.has_bug(InjectedBug::ClosedLinkIsSilent) => {
                false
            }
            Some(_) => self.reported_lag(primary, replica) <= REPL_TIMEOUT / SECOND,
            None => self.servers[replica].follows == Some(primary),
        }
    }

    /// The `lag` of a replica in INFO: the difference of two times in whole seconds.
    pub(crate) fn reported_lag(&self, primary: usize, replica: usize) -> u64 {
        let heard_until = self.split_between(primary, replica).map_or(self.now, |it| it.since);
        self.now / SECOND - last_beat(replica, heard_until) / SECOND
    }

    /// Promotes a replica on the other side of the partition.
    pub(crate) fn elect(&mut self) {
        let is_beyond = |it: &usize| self.split_between(self.primary, *it).is_some();
        let candidates: Vec<_> = (0..self.servers.len()).filter(is_beyond).collect();
        let new = *self.rng.pick(&candidates);
        self.promote(new);
    }

    /// Ends the partition. A replaced primary keeps serving until the Sentinels demote it.
    pub(crate) fn heal(&mut self) {
        let Some(Split { primary, .. }) = self.split.take() else { return };
        self.note(|_| "** the partition ends".to_owned());
        self.disruptions += 1;
        if primary == self.primary {
            self.is_failing_over = false;
            self.end_isolation();
        } else {
            let demoted = self.now + self.random_time(1, 3_000);
            self.schedule(demoted, Event::Rejoin { server: primary });
        }
    }
}

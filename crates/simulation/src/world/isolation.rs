//! Partitions behind one address, whose clients have a plain URL.
//!
//! A manager outside the servers promotes a replica, and the former primary keeps running until the
//! partition has ended. It lists a silent replica for a minute, with a growing `lag`, and one that
//! has closed its link not at all.
//!
//! About half of the runs behind an address and without `acknowledged_by` have such partitions, of
//! up to 30 s or of over a minute. Lean runs have none. These things vary:
//!
//! - The primary has one replica or two. It is cut off from one or from all of them.
//! - The links fall silent, or are reset.
//! - Every second process is cut off with the primary, or all processes reach all servers.
//! - For those processes the address moves up to 5 s late, stays, or cannot be resolved.
//!
//! The promotion comes at least 5 s after the cut. The primary counts for up to 4 s, in which a
//! lease could expire there that its holder has restored at an earlier successor.

use crate::time::{Nanos, SECOND};
use crate::world::World;
use crate::world::client::ConnectionPhase;
use crate::world::splits::{REPL_TIMEOUT, Split};

/// For how long a process may keep a former address.
pub(crate) const LONGEST_CACHE: Nanos = 5 * SECOND;
/// The least time from a cut to the promotion.
pub(crate) const FAILOVER_AFTER: Nanos = 5 * SECOND;

/// What a look-up of the address gives on the isolated side of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LookUp {
    /// The new primary, from `cache` after its promotion.
    Moves { cache: Nanos },
    /// The former primary, until the partition ends.
    Stays,
    /// Nothing, until the partition ends.
    Fails,
}

/// A `Split` behind one address. It lasts until a replaced primary is demoted.
pub(crate) struct Isolation {
    /// The primary when the partition began.
    pub(crate) primary: usize,
    /// The parity of the processes for which `look_up` holds.
    side: usize,
    look_up: LookUp,
    until: Nanos,
    spares_clients: bool,
    /// Whether the primary still hears a replica.
    pub(crate) keeps_replica: bool,
    /// From this time the primary no longer lists the replicas that it has lost.
    unlisted_from: Nanos,
    /// Whether a client has read the replicas while the primary listed only silent ones.
    pub(super) is_seen: bool,
}

impl Isolation {
    /// How the address behaves for `process`.
    pub(crate) fn look_up_of(&self, process: usize) -> LookUp {
        if process % 2 == self.side { self.look_up } else { LookUp::Moves { cache: 0 } }
    }

    /// Whether the partition keeps `process` from the primary's successor.
    pub(crate) fn confines(&self, process: usize) -> bool {
        process % 2 == self.side && !self.spares_clients
    }

    /// Whether nothing at the primary tells of the cut any more.
    pub(crate) fn is_traceless(&self, now: Nanos) -> bool {
        now >= self.unlisted_from && !self.is_seen
    }
}

impl World {
    /// Begins `split`, in which `look_up` holds for the processes with the parity `side`.
    pub(crate) fn isolate(&mut self, split: Split, side: usize, look_up: LookUp) {
        let (primary, until) = (self.primary, split.until);
        let is_beside =
            |server| split.servers.contains(&server) == split.servers.contains(&primary);
        let keeps_replica =
            self.servers.iter().any(|it| it.follows == Some(primary) && is_beside(it.number));
        // The last acknowledgement is up to a second older than the cut.
        let listed_for = if split.resets_links { 0 } else { REPL_TIMEOUT - SECOND };
        let unlisted_from = until.min(self.now + listed_for);
        if !keeps_replica || split.servers.contains(&primary) {
            self.may_stop_until = Nanos::MAX;
        }
        let Split { resets_links, spares_clients, .. } = split;
        self.note(|_| format!("** {look_up:?}, resets {resets_links}, spares {spares_clients}"));
        self.isolation = Some(Isolation {
            primary,
            side,
            look_up,
            until,
            spares_clients,
            keeps_replica,
            unlisted_from,
            is_seen: false,
        });
        self.begin_split(split);
    }

    /// Begins a partition of a random kind, in which `process` is on the isolated side.
    pub(super) fn isolate_randomly(&mut self, process: usize) {
        let primary = self.primary;
        let replica = (primary + 1 + self.rng.below(self.plan.replicas)) % self.servers.len();
        let length = match self.rng.chance(0.15) {
            true => self.random_time(62_000, 90_000),
            false => self.random_time(8_000, 30_000),
        };
        let servers = match self.rng.below(5) {
            0 => vec![replica],
            1 | 2 if self.plan.replicas > 1 => vec![primary, replica],
            _ => vec![primary],
        };
        let look_up = match self.rng.below(4) {
            _ if servers == [replica] => LookUp::Moves { cache: 0 },
            0 => LookUp::Stays,
            1 => LookUp::Fails,
            _ => LookUp::Moves { cache: self.rng.number() % LONGEST_CACHE },
        };
        let split = Split {
            side: Some(process % 2),
            failover: self.now + FAILOVER_AFTER,
            spares_clients: servers == [replica] || self.rng.chance(0.5),
            resets_links: self.rng.chance(0.15),
            ..self.split_of(&servers, length)
        };
        self.isolate(split, process % 2, look_up);
    }

    /// Call this when all servers follow one primary again.
    pub(super) fn end_isolation(&mut self) {
        if self.isolation.take().is_some() {
            self.may_stop_until = self.may_stop_until.min(self.now);
        }
    }

    /// The server that a new connection of `process` reaches; `None` if its look-up fails.
    pub(crate) fn look_up(&mut self, process: usize) -> Option<usize> {
        if self.now < self.look_ups_fail_until {
            return None;
        }
        if let Some(it) = &self.isolation {
            match it.look_up_of(process) {
                LookUp::Fails if self.now < it.until => return None,
                LookUp::Stays if self.now < it.until => return Some(it.primary),
                LookUp::Moves { cache } if self.now < self.promoted_at + cache => {
                    return Some(it.primary);
                }
                _ => {}
            }
        }
        Some(self.resolve_address())
    }

    /// Whether `process` has a connection to `server` over which it can take locks.
    pub(crate) fn is_connected_to(&self, process: usize, server: usize) -> bool {
        self.wires.iter().rev().any(|it| {
            let is_open = it.client.phase == ConnectionPhase::Open;
            it.process == process && it.server == server && is_open && !it.is_visit
        })
    }

    /// Notes what the replicas' `lags` in INFO tell the process of `wire`.
    pub(super) fn note_reading(&mut self, wire: usize, lags: &[u64], keeps_record: bool) {
        const GREATEST_LIVE_LAG: u64 = 2;
        let it = &self.wires[wire];
        if it.is_visit || lags.is_empty() {
            return;
        }
        if lags.len() == self.plan.replicas {
            self.processes[it.process].knows_replicas_of.clone_from(&self.servers[it.server].run);
        }
        if let Some(isolation) = self.isolation.as_mut().filter(|cut| cut.primary == it.server) {
            isolation.is_seen |= keeps_record && lags.iter().all(|lag| *lag > GREATEST_LIVE_LAG);
        }
    }
}

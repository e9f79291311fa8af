//! Failovers whose old primary keeps running, restarts of replicas, and freed backlogs.
//! After these, the old primary can often prove that no write was lost.

use crate::plan::{Condition, FaultMix};
use crate::time::{Nanos, SECOND, nanos};
use crate::world::faults::SILENCE;
use crate::world::{Event, World};
use redismutex_core::protocol::failover::ERA;

impl World {
    /// Starts a failover of a random kind in `FaultMix::Failovers`, unless one is under way.
    pub(crate) fn fail_over(&mut self) {
        if self.is_failing_over || !self.is_up(self.primary) {
            return self.lose_primary();
        }
        match (self.rng.below(20), self.successor()) {
            (0..=4, Some(_)) => self.stop_writes(),
            (5 | 6, Some(new)) => self.force_over(new),
            (7, Some(new)) => self.demote_first(new),
            _ => self.lose_primary(),
        }
    }

    /// Whether a server is neither paused, down nor loading.
    pub(crate) fn is_up(&self, server: usize) -> bool {
        self.servers[server].paused_until.max(self.servers[server].ready_at()) <= self.now
    }

    /// Pauses the primary before a planned failover, as `FAILOVER` does.
    fn stop_writes(&mut self) {
        let until = self.now + self.random_time(1, 200);
        self.is_failing_over = true;
        self.server_mut().paused_until = until + 1;
        self.schedule(until, Event::SwitchOver);
    }

    /// Completes the failover that `stop_writes` began. In a rolling restart, the old primary
    /// restarts soon afterwards.
    pub(crate) fn end_switch_over(&mut self) {
        self.is_failing_over = false;
        let (old, Some(new)) = (self.primary, self.successor()) else { return };
        self.switch_over(new);
        if self.rng.chance(0.2) {
            let when = self.now + self.random_time(1, 2_000);
            self.schedule(when, Event::RestartReplica { server: old });
        }
    }

    /// A planned failover: `new` catches up and is promoted, and the old primary follows it.
    pub(crate) fn switch_over(&mut self, new: usize) {
        self.tally.planned += 1;
        self.sync(new);
        self.hand_over(new);
    }

    /// Promotes `new` without waiting for it. That loses nothing if it happens to be up to date.
    pub(crate) fn force_over(&mut self, new: usize) {
        let old = self.primary;
        self.hand_over(new);
        self.servers[old].has_diverged = true;
    }

    /// Tells the primary to follow `new` before `new` is promoted. The primary loads the older data
    /// of `new` under its own replication id, so that the offsets of both agree afterwards.
    pub(crate) fn demote_first(&mut self, new: usize) {
        self.copy_state(self.primary, new);
        if self.plan.lacks(Condition::PromotedFirst) {
            // One more write was on its way to `new`, which passes it on.
            for server in [self.primary, new] {
                self.servers[server].machine.change_replication(|it| {
                    it.offset += 1;
                    it.received = it.received.map(|received| received + 1);
                });
            }
        }
        self.hand_over(new);
    }

    /// Promotes `new` and demotes the primary, whose clients stay connected to it.
    fn hand_over(&mut self, new: usize) {
        let old = self.primary;
        self.promote(new);
        self.follow_primary(old);
        self.sync_soon(old);
        let until = self.now + self.random_time(1, 1_000);
        self.stale_address_until = until;
        let server = self.server_mut();
        server.reachable_since = server.reachable_since.max(until + SILENCE);
        for process in &mut self.processes {
            process.reachable_since = process.reachable_since.max(until + SILENCE);
        }
        // Some connections break, so a process may end up connected to both servers.
        for wire in 0..self.wires.len() {
            if self.wires[wire].is_served && self.rng.chance(0.2) {
                self.cut(wire);
            }
        }
    }

    /// Lets a demoted primary resync within milliseconds, if the run has failover pauses.
    pub(crate) fn sync_soon(&mut self, server: usize) {
        if self.plan.fault_mix.forgets_grants() {
            let when = self.now + self.random_time(1, 60);
            self.schedule(when, Event::Replicate { server });
        }
    }

    /// Restarts a replica from its snapshot, which keeps the replication id and the offset.
    pub(crate) fn restart_replica(&mut self, server: usize) {
        if self.servers[server].follows.is_some() {
            self.note(|_| format!("** replica {} restarts", server + 1));
            self.end_connections(server);
            self.begin_run(server);
            let machine = &self.servers[server].machine;
            machine.change_replication(|it| it.backlog_start = it.offset + 1);
        }
    }

    /// Frees the backlog of the primary, unless that could hide a promotion from the clients
    /// (`Condition::LastingBacklog`).
    pub(crate) fn free_backlog_if_safe(&mut self) {
        let machine = &self.server().machine;
        let history = machine.replication().history;
        let is_seen = machine.peek(ERA).is_some_and(|(era, _)| era.starts_with(history.as_bytes()));
        // Replicas that were cut off acknowledge the former primary's leases for up to 4 s.
        let pause = nanos(self.plan.longest_expiry) * 102 / 100 + 4 * SECOND;
        // In a cluster, no process is promoted twice.
        let is_safe = is_seen
            || self.promoted_at + pause < self.now
            || self.plan.fault_mix == FaultMix::Slots;
        if self.is_up(self.primary) && (is_safe || self.plan.lacks(Condition::LastingBacklog)) {
            self.free_backlog();
        }
    }

    /// Frees the backlog, as a primary does whose replicas were away for `repl-backlog-ttl`. That
    /// changes its replication id, and so does the first replica that returns.
    pub(crate) fn free_backlog(&mut self) {
        self.note(|world| format!("** server {} frees its backlog", world.primary + 1));
        if let Some(until) = self.end_of_running_pause() {
            self.pause_without_backlog_until = until;
        }
        let history = self.new_id();
        self.server().machine.change_replication(|it| it.reset_backlog(history, false));
        self.relink(self.primary);
        self.replicate_later(self.primary, &[]);
    }

    /// When the pause in the primary's era record ends, if it has begun and is not over.
    fn end_of_running_pause(&self) -> Option<Nanos> {
        let server = self.server();
        let record = String::from_utf8(server.machine.peek(ERA)?.0).ok()?;
        let fields: Vec<_> = record.split(' ').collect();
        let [_, over_us, _, _, "1", ..] = fields[..] else { return None };
        let over_us: u64 = over_us.parse().ok()?;
        (server.script_us(self.now) < over_us).then(|| server.when_ms(over_us.div_ceil(1_000)))
    }
}

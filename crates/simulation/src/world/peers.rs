//! Faults of independent primaries (quorum or cluster): data loss and partitions.

use crate::plan::{Condition, FaultMix};
use crate::time::{Nanos, SECOND, nanos};
use crate::world::World;
use crate::world::restarts::{Downtime, SurvivingData};
use redismutex_testkit::{Replication, SimulatedServer};

/// Whether a key is an era record, which stores the failover state of a server or of a slot.
pub(crate) fn is_era(key: &[u8]) -> bool {
    key.starts_with(b"redismutex:{") && key.ends_with(b"}:era")
}

impl World {
    /// Gives each cluster node a replica, if a process needs one to acknowledge its leases.
    pub(crate) fn attach_shard_replicas(&mut self) {
        if self.plan.acknowledged_by > 0 || self.plan.mixes_replicas() {
            for node in (0..self.plan.peers).rev() {
                self.primary = node;
                self.follow_primary(node + self.plan.peers);
            }
        }
    }

    /// Occasionally takes a snapshot, which models a save to disk or a replica's sync.
    pub(crate) fn save_sometimes(&mut self, server: usize) {
        let chance = if self.plan.has_sole_witnesses() { 0.8 } else { 0.1 };
        if self.plan.peers > 0 && !self.plan.has_fixed_latency && self.rng.chance(chance) {
            let it = &self.servers[server];
            if let Some(disk) = &it.disk {
                disk.copy_data(&it.machine);
                disk.set_replication(it.machine.replication());
            }
        }
    }

    /// A file with the primary's present data.
    pub(crate) fn snapshot(&self) -> SimulatedServer {
        self.server().machine.copy()
    }

    /// Injects a fault into a process or a random server. Returns the process that crashed, if any.
    pub(crate) fn fault_of_peers(&mut self, process: usize) -> Option<usize> {
        self.primary = self.rng.below(self.plan.peers);
        let is_cluster = self.plan.fault_mix == FaultMix::Slots;
        match self.rng.below(if is_cluster { 15 } else { 12 }) {
            _ if is_cluster && self.rng.chance(0.5) => self.move_slot(),
            0 => self.cut_one(process),
            1 => self.stall_one(process),
            2 => self.pause(process),
            3 => return Some(self.crash(process)),
            4 => self.pause_server(),
            5..=7 => self.cut_off_from_some(),
            12 | 13 => self.switch_shard_over(),
            14 => self.free_backlog_if_safe(),
            _ => {
                use SurvivingData::{All, Nothing, OldData};
                let kept = *self.rng.pick(&[All, OldData, Nothing]);
                match self.plan.has_defaults() && self.rng.chance(0.7) {
                    true => self.restart_alone(kept),
                    false => self.restart_peer(kept),
                }
                // Sometimes crash the process too, so that a new process connects during the
                // failover pause.
                if self.plan.fault_mix == FaultMix::Restarts && self.rng.chance(0.5) {
                    return Some(self.crash(process));
                }
            }
        }
        None
    }

    /// Partitions the server from half of the processes for a while.
    fn cut_off_from_some(&mut self) {
        let (server, side) = (self.primary, self.rng.below(2));
        let until = self.now + self.random_time(50, 6_000);
        self.note(|_| format!("** server {} is cut off until {until}, side {side}", server + 1));
        self.tally.stalls += 1;
        self.cut_off(server, side, until);
    }

    /// Partitions `server` from all processes with the same parity as `process`.
    pub(crate) fn cut_off(&mut self, server: usize, process: usize, until: Nanos) {
        let side = process % 2;
        self.servers[server].cut_off_from = (side, until);
        for wire in 0..self.wires.len() {
            if self.wires[wire].server == server && self.wires[wire].process % 2 == side {
                self.stall(wire, true, true, until);
            }
        }
    }

    /// A planned failover of the cluster node `World::primary`, which loses nothing.
    pub(crate) fn switch_shard_over(&mut self) {
        if self.is_up(self.primary) {
            self.tally.planned += 1;
            self.fail_shard_over(|world| {
                world.end_connections(world.primary);
                world.begin_run(world.primary);
            });
        }
    }

    /// Replaces the process of the cluster node `World::primary` by a promoted replica, which
    /// `replace` creates. The old process goes on as its replica, at another address.
    pub(crate) fn fail_shard_over(&mut self, replace: impl FnOnce(&mut Self)) {
        self.tally.failovers += 1;
        self.tally.acknowledged += u64::from(self.plan.acknowledged_by > 0);
        self.change_address_sometimes();
        self.note(|world| format!("** a replica takes over at server {}", world.primary + 1));
        let (primary, former) = (self.primary, self.primary + self.plan.peers);
        self.end_connections(former);
        let (run, clock) = (self.server().run.clone(), self.server().clock);
        let replication = Replication { has_backlog: true, ..self.server().machine.replication() };
        let it = &mut self.servers[former];
        it.clock = clock;
        it.set_run(run);
        it.machine.set_replication(replication);
        replace(self);
        let history = self.new_id();
        self.servers[primary].machine.change_replication(|it| it.promote(history));
        self.follow_primary(former);
        self.sync_soon(former);
    }

    /// Restarts the server `World::primary`, and may pause processes so that they notice it late.
    pub(crate) fn restart_peer(&mut self, kept: SurvivingData) {
        self.restart_with(kept);
        if self.rng.chance(0.5) {
            self.pause_some();
        }
    }

    /// Restarts the only server, whose host stays up and so closes every connection.
    pub(crate) fn restart_alone(&mut self, kept: SurvivingData) {
        self.close_connections(self.primary);
        self.restart_with(kept);
    }

    /// Restarts the server `World::primary`. In a cluster, old data usually means a promoted
    /// replica.
    pub(crate) fn restart_with(&mut self, kept: SurvivingData) {
        let downtime = self.random_downtime();
        let may_fail_over =
            self.plan.fault_mix == FaultMix::Slots && kept == SurvivingData::OldData;
        if may_fail_over && self.rng.chance(0.8) {
            self.fail_shard_over(|world| world.start_from_disk(kept, downtime));
            self.keep_slots();
        } else {
            self.restart_in_place(kept, downtime);
        }
    }

    /// Restarts the server `World::primary` as a primary with a new replication id.
    pub(crate) fn restart_in_place(&mut self, kept: SurvivingData, downtime: Downtime) {
        self.start_from_disk(kept, downtime);
        let now = Replication { history: self.new_id(), ..Replication::default() };
        self.server().machine.set_replication(now);
        self.keep_slots();
        self.record_restart(kept);
    }

    pub(crate) fn start_from_disk(&mut self, kept: SurvivingData, downtime: Downtime) {
        self.restart_after(downtime);
        let server = self.server();
        match (kept, &server.disk) {
            (SurvivingData::All, _) => {}
            (SurvivingData::OldData, Some(disk)) => server.load_snapshot(disk),
            _ => server.machine.lose_data(),
        }
        server.machine.count_keys_as_loaded();
    }

    /// Keeps the slots of a node that may have forgotten grants (`Condition::PauseOverBeforeMove`).
    fn keep_slots(&mut self) {
        let pause = self.plan.longest_lease().unwrap_or_default();
        let resumed = self.server().ready_at() + nanos(pause) * 102 / 100;
        let moves_too_early = self.plan.lacks(Condition::PauseOverBeforeMove);
        self.server_mut().keeps_slots_until = if moves_too_early { 0 } else { resumed + SECOND };
    }
}

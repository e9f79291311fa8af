//! The end of the passing faults, and the loss of servers that never return.

use crate::plan::FaultMix;
use crate::time::Nanos;
use crate::world::World;
use crate::world::addresses::DeadAddress;
use crate::world::restarts::{Downtime, SurvivingData};

/// Servers that go for good, one after the other. The deployment works without them.
#[derive(Clone, Debug)]
pub(crate) struct Loss {
    pub(crate) cause: LossCause,
    pub(crate) servers: Vec<(usize, DeadAddress)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LossCause {
    /// A primary dies and a replica takes over, or a minority of a quorum dies.
    Crash,
    /// Each node of a cluster hands over to one at a new address.
    Rollout,
}

impl World {
    /// Makes executors, messages and replicas punctual. Returns when the last passing fault ends.
    /// A connection that has died unnoticed stays so.
    pub(crate) fn stop_faults(&mut self) -> Nanos {
        self.note(|_| "** the faults stop".to_owned());
        self.plan.length = 0;
        self.plan.late_turns = 0.0;
        self.plan.has_fixed_latency = true;
        self.attach_shard_replicas();
        let of_servers = self.servers.iter().flat_map(|it| {
            let refuses_until = it.refuses.map_or(0, |(_, until)| until);
            [it.paused_until, it.down_until, it.cut_off_from.1, refuses_until]
        });
        let of_processes =
            self.processes.iter().flat_map(|it| [it.paused_until, it.offline_until, it.hangs.end]);
        let of_wires = self.wires.iter().map(|it| it.stalled_until());
        let ends = of_servers.chain(of_processes).chain(of_wires).chain([self.stale_address_until]);
        ends.filter(|end| *end != Nanos::MAX).fold(self.now, Nanos::max)
    }

    /// Draws a loss. Returns `None` if the deployment can spare no server.
    pub(crate) fn random_loss(&mut self) -> Option<Loss> {
        let peers = self.plan.peers;
        let replicas = self.servers.iter().filter(|it| it.follows == Some(self.primary)).count();
        let (cause, first, count) = match self.plan.fault_mix {
            _ if self.servers.iter().any(|it| it.down_until == Nanos::MAX) => return None,
            FaultMix::Slots if self.plan.has_changing_addresses() && self.rng.chance(0.7) => {
                (LossCause::Rollout, 0, peers)
            }
            FaultMix::Slots => (LossCause::Crash, self.owner_of(self.keys[0].slot()), 1),
            FaultMix::Quorum => (LossCause::Crash, self.rng.below(peers / 2 + 2), peers / 2),
            FaultMix::Failovers if replicas >= 2 => (LossCause::Crash, self.primary, 1),
            _ => return None,
        };
        // A search for a living node is hardest if all addresses are silent.
        let common = self.rng.chance(0.7).then(|| *self.rng.pick(&DeadAddress::KINDS));
        let mut kind = || common.unwrap_or_else(|| *self.rng.pick(&DeadAddress::KINDS));
        let servers = (first..first + count).map(|server| (server, kind())).collect();
        Some(Loss { cause, servers })
    }

    /// Takes one server of a [`Loss`] away.
    pub(crate) fn lose_for_good(&mut self, server: usize, cause: LossCause, address: DeadAddress) {
        self.tally.lost_servers += 1;
        if self.plan.fault_mix == FaultMix::Slots {
            return self.replace_shard(server, cause, address);
        }
        self.abandon_address(server, address);
        self.servers[server].down_until = Nanos::MAX;
        if let Some(new) = self.successor() {
            self.promote(new);
        }
    }

    fn replace_shard(&mut self, node: usize, cause: LossCause, address: DeadAddress) {
        self.primary = node;
        self.change_address(address);
        match cause {
            LossCause::Rollout => self.switch_shard_over(),
            LossCause::Crash => self.fail_shard_over(|world| {
                world.start_from_disk(SurvivingData::OldData, Downtime { outage: 0, loading: 0 });
            }),
        }
    }
}

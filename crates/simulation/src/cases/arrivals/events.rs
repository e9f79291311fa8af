//! Makes the events of the table happen to the simulated servers and to the holder.

use super::cell::{Event, HolderState, Setup};
use crate::time::{MILLISECOND, Nanos, SECOND};
use crate::world::restarts::{Downtime, SurvivingData};
use crate::world::{Event as WorldEvent, World};
use redismutex_testkit::{Replication, SimulatedServer};

/// For how long `HolderState::Late` freezes the holder, and how long before the server is back.
pub(super) const LATE_FOR: Nanos = 1_400 * MILLISECOND;
pub(super) const LATE_FROM: Nanos = 100 * MILLISECOND;
/// A proxy loses the attempts that come this close to the server's start, which is the worst time.
const HANGS_WITHIN: Nanos = 300 * MILLISECOND;
/// Longer than the holder's lease.
const FROZEN_FOR: Nanos = 40 * SECOND;

impl Event {
    pub(super) fn downtime(self) -> Downtime {
        let outage = match self {
            Self::ForcedFailover | Self::PlannedFailover => 0,
            Self::BriefOutage => 500 * MILLISECOND,
            Self::LongOutage => 12 * SECOND,
            // A client takes a host for silent after a second.
            Self::SilentCrash => 4 * SECOND,
            _ => 1_500 * MILLISECOND,
        };
        let loading = if self == Self::SlowLoad { 5 * SECOND } else { 0 };
        Downtime { outage, loading }
    }

    fn kept(self) -> SurvivingData {
        match self {
            Self::CleanRestart | Self::PlannedFailover => SurvivingData::All,
            _ if self.empties() => SurvivingData::Nothing,
            _ => SurvivingData::OldData,
        }
    }
}

impl World {
    /// Points `World::primary` at the server that the events hit.
    pub(super) fn select_server(&mut self, setup: Setup) {
        if setup.is_cluster() {
            self.primary = self.owner_of(self.keys[0].slot());
        }
    }

    /// Call this just before [`Self::begin_event`].
    pub(super) fn disturb_holder(&mut self, holder: usize, state: HolderState, event: Event) {
        match state {
            HolderState::Alive | HolderState::Late => {}
            HolderState::BehindHungProxy => {
                let started = self.now + event.downtime().outage;
                self.processes[holder].hangs = started - HANGS_WITHIN..started + HANGS_WITHIN;
            }
            HolderState::Untold => self.silence_connections(|process| process == holder),
            HolderState::Frozen => self.pause_for(holder, FROZEN_FOR),
        }
    }

    /// Ends the connections of some processes to the primary, without telling those processes.
    fn silence_connections(&mut self, is_hit: impl Fn(usize) -> bool) {
        for wire in 0..self.wires.len() {
            if self.wires[wire].server == self.primary && is_hit(self.wires[wire].process) {
                self.lose_all(wire);
                self.close_at_server(wire);
            }
        }
    }

    /// Starts `event`, which is over after its downtime. `file` has the older data.
    pub(super) fn begin_event(&mut self, setup: Setup, event: Event, file: &SimulatedServer) {
        self.disruptions += 1;
        self.server_mut().disk = Some(file.copy());
        if event == Event::SilentCrash {
            self.silence_connections(|_| true);
            let back = self.now + event.downtime().outage;
            self.processes.iter_mut().for_each(|process| process.offline_until = back);
        }
        match setup {
            Setup::Single | Setup::Quorum => self.replace_server(event, event.downtime()),
            Setup::Cluster | Setup::ClusterByOtherNode => self.replace_node(event),
            Setup::Managed | Setup::Sentinel => self.replace_primary_of_service(event, file),
        }
    }

    /// Call this when the outage of `event` ends.
    pub(super) fn end_outage(&mut self, setup: Setup, event: Event) {
        if (setup, event) == (Setup::Sentinel, Event::NewAddress) {
            // Another server stands for the new process, and the old one for its replica.
            let (old, new) = (self.primary, (self.primary + 1) % self.servers.len());
            self.promote(new);
            self.begin_run(new);
            self.server().set_started(self.now);
            self.server().machine.set_replication(Replication::default());
            self.begin_without_data();
            self.rejoin(old);
        }
    }

    /// Lets the address of a single server return to its process, which has loaded older data.
    pub(crate) fn fail_back(&mut self, downtime: Downtime) {
        self.replace_server(Event::Failback, downtime);
    }

    fn replace_server(&mut self, event: Event, downtime: Downtime) {
        let former = self.server().machine.replication().history;
        let run = self.server().run.clone();
        self.close_connections(self.primary);
        self.restart_in_place(event.kept(), downtime);
        let server = self.server_mut();
        if event == Event::Failback {
            server.set_run(run);
        }
        if matches!(event, Event::Failover | Event::Failback | Event::RestartedReplicaPromoted) {
            let now = server.machine.replication();
            let promoted = Replication { history_before: former, received: Some(1), ..now };
            server.machine.set_replication(Replication { has_backlog: true, ..promoted });
        }
        if matches!(event, Event::Failover | Event::Failback) {
            server.set_started_long_ago();
        }
    }

    fn replace_node(&mut self, event: Event) {
        self.close_connections(self.primary);
        match event {
            Event::PlannedFailover => self.switch_shard_over(),
            Event::Failover => {
                self.fail_shard_over(|world| world.start_from_disk(event.kept(), event.downtime()));
            }
            _ => self.restart_in_place(event.kept(), event.downtime()),
        }
        if event == Event::NewAddress {
            let started = self.server().down_until;
            self.server_mut().moved_at.push(started);
        }
        if event == Event::WholeClusterDown {
            let own = self.primary;
            self.primary = 1 - own;
            self.replace_node(Event::EmptyRestart);
            self.primary = own;
        }
    }

    fn end_primary(&mut self) {
        let old = self.primary;
        self.close_connections(old);
        self.end_connections(old);
        self.begin_run(old);
        self.servers[old].down_until = Nanos::MAX;
    }

    fn replace_primary_of_service(&mut self, event: Event, file: &SimulatedServer) {
        let old = self.primary;
        // The primary that an earlier event has ended may still be down.
        let mut others = (1..self.servers.len()).map(|step| (old + step) % self.servers.len());
        let new = others.find(|it| self.is_up(*it)).expect("one replica runs");
        match event {
            Event::PlannedFailover => self.switch_over(new),
            Event::ForcedFailover => {
                self.servers[new].load_snapshot(file);
                self.force_over(new);
            }
            Event::NewAddress => self.end_primary(),
            Event::Failover => {
                self.end_primary();
                self.servers.iter().for_each(|replica| replica.load_snapshot(file));
                self.schedule(self.now + event.downtime().outage, WorldEvent::Promote);
            }
            _ => {
                self.close_connections(old);
                self.start_from_disk(event.kept(), event.downtime());
                match event.kept() {
                    SurvivingData::Nothing => self.begin_without_data(),
                    _ => self.begin_history(),
                }
            }
        }
    }
}

//! Restarts of a server.

use crate::time::Nanos;
use crate::world::World;
use crate::world::faults::SILENCE;
use crate::world::message::Downstream;
use crate::world::server::Refusal;

/// The data that survives a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SurvivingData {
    All,
    /// The last snapshot.
    OldData,
    Nothing,
}

/// For how long a restart keeps a server from granting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Downtime {
    /// For this long, connections are refused.
    pub(crate) outage: Nanos,
    /// For this long afterwards, the server answers LOADING.
    pub(crate) loading: Nanos,
}

/// A restart of a primary.
pub(crate) struct Restart {
    pub(crate) server: usize,
    pub(crate) kept: SurvivingData,
}

impl World {
    /// Restarts the server with its data.
    pub(crate) fn restart(&mut self) {
        let downtime = self.random_downtime();
        self.restart_after(downtime);
    }

    pub(crate) fn random_downtime(&mut self) -> Downtime {
        let may_lose_data = self.plan.fault_mix.forgets_grants();
        // A lost grant matters only if its lease outlasts the outage, so most outages are short.
        let is_long = !may_lose_data || (self.plan.has_long_outages && self.rng.chance(0.5));
        let outage = self.random_time(50, if is_long { 5_000 } else { 500 });
        let loads = may_lose_data && self.is_running() && self.rng.chance(0.3);
        let longest_load = if self.plan.has_long_outages { 6_000 } else { 500 };
        Downtime { outage, loading: if loads { self.random_time(20, longest_load) } else { 0 } }
    }

    /// Replaces the server's process, and leaves its data as it is.
    pub(crate) fn restart_after(&mut self, downtime: Downtime) {
        self.tally.restarts += 1;
        self.tally.loads += u64::from(downtime.loading > 0);
        let started = self.now + downtime.outage;
        let ready = started + downtime.loading;
        self.note(|_| format!("** the server is down until {started}, and loads until {ready}"));
        self.end_connections(self.primary);
        self.begin_run(self.primary);
        let server = self.server_mut();
        server.down_until = started;
        server.refuses = (started < ready).then_some((Refusal::LOADING, ready));
        server.set_started(started);
        server.machine.count_keys_as_loaded();
        server.reachable_since = server.reachable_since.max(ready + SILENCE);
        for process in &mut self.processes {
            process.reachable_since = Nanos::MAX;
        }
    }

    /// Tells every client of `server` that its connection has ended, as a living host does.
    pub(crate) fn close_connections(&mut self, server: usize) {
        for wire in 0..self.wires.len() {
            if self.wires[wire].is_served && self.wires[wire].server == server {
                self.send_down(wire, Downstream::Closed);
            }
        }
    }

    /// Records a restart of the primary, which has its new data by now.
    pub(crate) fn record_restart(&mut self, kept: SurvivingData) {
        self.server().machine.count_keys_as_loaded();
        self.restarts.push(Restart { server: self.primary, kept });
    }
}

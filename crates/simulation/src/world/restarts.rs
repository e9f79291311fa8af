//! Restarts of a server, and the record of who came first afterwards.
//!
//! The world lets every client connect in any order. The judge reads this record to find out
//! whether the conditions of P15 were met.

use crate::time::Nanos;
use crate::world::World;
use crate::world::faults::SILENCE;
use crate::world::message::{Call, Downstream};
use crate::world::peers::is_era;
use crate::world::server::Refusal;
use std::collections::BTreeSet;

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

/// A restart of a primary, and the clients that have come since.
pub(crate) struct Restart {
    pub(crate) server: usize,
    /// When the new process accepts connections.
    pub(crate) started_at: Nanos,
    /// When it has loaded its data.
    pub(crate) ready_at: Nanos,
    pub(crate) kept: SurvivingData,
    pub(crate) has_data: bool,
    /// Whether its data has an era record, by which a new client can notice the restart.
    pub(crate) has_record: bool,
    /// The processes that knew the server before, or have found it down or loading.
    informed: BTreeSet<usize>,
    /// Whether one of them has asked the server for a lease.
    pub(crate) is_noticed: bool,
    /// Whether another process has connected before that.
    pub(crate) has_newcomer: bool,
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

    /// Begins the record of a restart of the primary, which has its new data by now.
    pub(crate) fn record_restart(&mut self, kept: SurvivingData) {
        let server = self.server();
        let processes = 0..self.processes.len();
        let restart = Restart {
            server: self.primary,
            started_at: server.down_until.max(self.now),
            ready_at: server.ready_at().max(self.now),
            kept,
            has_data: server.machine.count_keys_as_loaded(),
            has_record: server.machine.keys().iter().any(|key| is_era(key)),
            informed: processes.filter(|it| self.knows_server(*it, self.primary)).collect(),
            is_noticed: false,
            has_newcomer: false,
        };
        self.restarts.push(restart);
    }

    /// Whether a process has ever completed a handshake with `server`.
    pub(crate) fn knows_server(&self, process: usize, server: usize) -> bool {
        let known = &self.processes[process].known_servers;
        match self.plan.peers {
            // Clients take all primaries of a replicated service for one server.
            0 => !known.is_empty(),
            _ => known.contains(&server),
        }
    }

    /// Notes that the process of `wire` has learnt of the refusal of that connection.
    pub(crate) fn note_found_down(&mut self, wire: usize) {
        let process = self.wires[wire].process;
        if let Some(restart) = self.last_restart_at(wire) {
            restart.informed.insert(process);
        }
    }

    /// Notes a request that has reached a server.
    pub(crate) fn note_arrival(&mut self, wire: usize, call: &Call) {
        let (process, now) = (self.wires[wire].process, self.now);
        let Some(restart) = self.last_restart_at(wire).filter(|it| !it.is_noticed) else { return };
        if now < restart.ready_at {
            // Of the handshake's commands, only GET is answered with LOADING.
            restart.informed.extend(call.is_get().then_some(process));
        } else if !restart.informed.contains(&process) {
            restart.has_newcomer = true;
        } else if call.asks_for_lease() {
            restart.is_noticed = true;
        }
    }

    fn last_restart_at(&mut self, wire: usize) -> Option<&mut Restart> {
        let server = self.wires[wire].server;
        self.restarts.iter_mut().rfind(|it| it.server == server)
    }
}

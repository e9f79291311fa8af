//! Chooses and injects faults.

use crate::plan::{Condition, FaultMix};
use crate::time::{Nanos, SECOND, ms, nanos};
use crate::world::client::ConnectionPhase;
use crate::world::restarts::SurvivingData;
use crate::world::server::Refusal;
use crate::world::{Event, World};
use redismutex_core::engine::Lane;

/// A client closes a silent connection within this time.
pub(crate) const SILENCE: Nanos = 4 * SECOND;

impl World {
    pub(crate) fn next_fault(&mut self) {
        let fault_interval = self.plan.fault_interval;
        let shortest = if self.plan.fault_mix == FaultMix::Deadly {
            fault_interval * 2 / 3
        } else {
            fault_interval / 8
        };
        let pause = self.rng.between(shortest, fault_interval * 2);
        let when = self.now + nanos(pause);
        if self.plan.fault_mix != FaultMix::Calm && when < self.plan.length {
            self.schedule(when, Event::Fault);
        }
    }

    pub(crate) fn random_time(&mut self, shortest_ms: u64, longest_ms: u64) -> Nanos {
        nanos(self.rng.between(ms(shortest_ms), ms(longest_ms)))
    }

    /// Injects a random fault. Returns the process that crashed, if any.
    pub(crate) fn fault(&mut self) -> Option<usize> {
        self.next_fault();
        let processes = 0..self.processes.len();
        let alive: Vec<_> = processes.filter(|it| self.processes[*it].is_alive).collect();
        if alive.is_empty() {
            return None;
        }
        let process = *self.rng.pick(&alive);
        // The judge restarts its count of connection attempts, because a fault justifies new ones.
        self.disruptions += 1;
        let fault_mix = self.plan.fault_mix;
        if fault_mix == FaultMix::Deadly {
            return Some(self.crash(process));
        }
        if fault_mix == FaultMix::Vanishing {
            return Some(self.vanish(process));
        }
        if fault_mix == FaultMix::Late {
            self.delay_requests(process);
            return None;
        }
        if fault_mix == FaultMix::Failovers {
            return self.fault_of_replicas(process);
        }
        if self.plan.peers > 0 {
            return self.fault_of_peers(process);
        }
        let kinds = if matches!(fault_mix, FaultMix::Rough | FaultMix::External) { 13 } else { 14 };
        match self.rng.below(kinds) {
            0..=2 => self.cut_one(process),
            3 | 4 => self.stall_one(process),
            5 | 6 => self.pause(process),
            7 => return Some(self.crash(process)),
            8 => self.pause_server(),
            9 => self.restart(),
            10 => {
                self.note(|_| "** the server forgets all scripts".to_owned());
                self.server_mut().forget_scripts();
            }
            11 => self.refuse(),
            // A paused or stopped server cannot sync its replica first.
            12 if self.plan.replicas > 0 && !self.is_up(self.primary) => {}
            12 if self.plan.replicas > 0 => self.switch_over(1 - self.primary),
            12 => self.cut_one(process),
            _ if fault_mix == FaultMix::Forgetful => self.lose_everything(),
            _ => self.set_clock_back(),
        }
        None
    }

    /// Injects a fault of `FaultMix::Failovers`, usually the loss of the primary. Returns the
    /// process that crashed, if any.
    fn fault_of_replicas(&mut self, process: usize) -> Option<usize> {
        match self.rng.below(16) {
            _ if self.plan.without.is_some_and(|it| Condition::ALL.contains(&it))
                && self.rng.chance(0.3) =>
            {
                self.break_condition();
            }
            9.. if self.plan.has_splits() && self.is_whole() => self.split_randomly(process),
            7.. if self.plan.has_isolations() && self.is_whole() => self.isolate_randomly(process),
            0 => self.cut_one(process),
            1 => self.stall_one(process),
            2 => self.pause(process),
            3 => return Some(self.crash(process)),
            4 if !self.is_failing_over => self.restart_with_less(),
            5 if !self.is_failing_over => self.free_backlog_if_safe(),
            6 => {
                let server = self.rng.below(self.servers.len());
                self.restart_replica(server);
            }
            _ => self.fail_over(),
        }
        None
    }

    /// Restarts the server without data, and pauses some processes so that they notice it late.
    fn lose_data_while_paused(&mut self) {
        self.end_connections(self.primary);
        self.begin_run(self.primary);
        // A primary that has died for good has no start.
        let started = Some(self.server().down_until).filter(|until| *until != Nanos::MAX);
        self.server().set_started(started.map_or(self.now, |until| until.max(self.now)));
        self.begin_without_data();
        self.pause_some();
    }

    /// Pauses about half of the processes, so that they notice a change of the server late.
    pub(crate) fn pause_some(&mut self) {
        for process in 0..self.processes.len() {
            if self.rng.chance(0.5) {
                self.pause_for(process, SECOND);
            }
        }
    }

    pub(crate) fn pause_for(&mut self, process: usize, pause: Nanos) {
        let until = self.now + pause;
        let it = &mut self.processes[process];
        it.paused_until = it.paused_until.max(until);
    }

    /// Injects the fault that the removed `Condition` would forbid.
    fn break_condition(&mut self) {
        let (by, other) = (self.random_time(100, 5_000), (self.primary + 1) % self.servers.len());
        match self.plan.without {
            Some(Condition::SteadyClock) => self.server_mut().clock.start += by,
            Some(Condition::LongestLease) => self.lose_data_while_paused(),
            Some(Condition::NoSnapshot) => {
                self.server().machine.copy_data(&self.servers[other].machine);
            }
            Some(Condition::NoEviction) => {
                for keys in &self.keys {
                    let _ = self.server().machine.command(&[b"DEL", keys.lock.as_bytes()]);
                }
            }
            _ => {}
        }
    }

    /// Restarts the primary without a failover: with full data, a replica's data, or no data.
    fn restart_with_less(&mut self) {
        self.restart();
        let old = (self.primary + 1) % self.servers.len();
        let kept = match self.rng.below(4) {
            0 => SurvivingData::All,
            1 => return self.lose_data_while_paused(),
            // Do not copy from a former primary: this server never had its unreplicated grants.
            2 if self.servers[old].has_diverged => SurvivingData::All,
            2 => {
                self.server().load_snapshot(&self.servers[old].machine);
                SurvivingData::OldData
            }
            _ => return self.begin_without_data(),
        };
        self.begin_history();
        self.record_restart(kept);
    }

    /// The open connections of a process.
    pub(crate) fn wires_of(&self, process: usize) -> Vec<usize> {
        let is_its = |wire: &usize| self.wires[*wire].process == process && self.is_open(*wire);
        (0..self.wires.len()).filter(is_its).collect()
    }

    /// Whether its process has not closed a connection.
    pub(crate) fn is_open(&self, wire: usize) -> bool {
        self.wires[wire].client.phase != ConnectionPhase::Closed
    }

    fn random_wire(&mut self, process: usize) -> Option<usize> {
        let wires = self.wires_of(process);
        (!wires.is_empty()).then(|| *self.rng.pick(&wires))
    }

    pub(crate) fn cut_one(&mut self, process: usize) {
        let Some(wire) = self.random_wire(process) else { return };
        self.tally.cuts += 1;
        self.note(|_| format!("** connection {} of p{process} dies", wire + 1));
        self.cut(wire);
        if self.wires[wire].client.lane == Lane::Callers {
            // The process is unreachable until it reconnects.
            self.processes[process].reachable_since = Nanos::MAX;
        }
    }

    pub(crate) fn stall_one(&mut self, process: usize) {
        let Some(wire) = self.random_wire(process) else { return };
        let until = self.now + self.random_time(50, 8_000);
        let (up, down) = *self.rng.pick(&[(true, false), (false, true), (true, true)]);
        let number = wire + 1;
        self.note(|_| {
            format!(
                "** connection {number} of p{process} stalls until {until}: up {up}, down {down}"
            )
        });
        self.stall_process(wire, up, down, until);
    }

    /// Delays the requests, but not the replies, on the process's foreground connection.
    fn delay_requests(&mut self, process: usize) {
        let is_of_callers = |wire: &usize| self.wires[*wire].client.lane == Lane::Callers;
        let Some(wire) = self.wires_of(process).into_iter().find(is_of_callers) else { return };
        let until = self.now + self.random_time(50, 8_000);
        self.note(|_| {
            format!("** requests over connection {} are delayed until {until}", wire + 1)
        });
        self.stall_process(wire, true, false, until);
    }

    /// Stalls a connection, and records that its process cannot expect replies meanwhile.
    fn stall_process(&mut self, wire: usize, up: bool, down: bool, until: Nanos) {
        self.tally.stalls += 1;
        self.stall(wire, up, down, until);
        let process = &mut self.processes[self.wires[wire].process];
        process.reachable_since = process.reachable_since.max(until + SILENCE);
    }

    pub(crate) fn pause(&mut self, process: usize) {
        self.tally.pauses += 1;
        let (now, pause) = (self.now, self.random_time(5, 12_000));
        let it = &mut self.processes[process];
        let until = it.paused_until.max(now + pause);
        it.paused += until - it.paused_until.max(now);
        it.paused_until = until;
        it.reachable_since = it.reachable_since.max(until + SILENCE);
        self.note(|_| format!("** p{process} is paused until {until}"));
    }

    pub(crate) fn crash(&mut self, process: usize) -> usize {
        self.tally.crashes += 1;
        self.note(|_| format!("** p{process} dies"));
        let wires = self.wires_of(process);
        self.processes[process].is_alive = false;
        // The kernel closes the connections, unless the whole machine crashed.
        let is_orderly = self.rng.chance(0.8);
        for wire in wires {
            self.wires[wire].client.phase = ConnectionPhase::Closed;
            if is_orderly {
                self.close_up(wire);
            } else {
                self.cut(wire);
            }
        }
        let pause = self.random_time(50, 3_000);
        self.schedule(self.now + pause, Event::Spawn);
        process
    }

    pub(crate) fn pause_server(&mut self) {
        self.tally.pauses += 1;
        let until = self.now + self.random_time(20, 6_000);
        self.note(|_| format!("** the server is paused until {until}"));
        let server = self.server_mut();
        server.paused_until = server.paused_until.max(until);
        server.reachable_since = server.reachable_since.max(until + SILENCE);
    }

    fn refuse(&mut self) {
        self.tally.refusals += 1;
        let allows_scripts = matches!(self.plan.fault_mix, FaultMix::SetBack | FaultMix::External);
        let kinds = Refusal::KINDS.len() - usize::from(allows_scripts);
        let refusal = *self.rng.pick(&Refusal::KINDS[..kinds]);
        let until = self.now + self.random_time(20, 4_000);
        self.note(|_| format!("** the server refuses until {until}: {refusal:?}"));
        let server = self.server_mut();
        server.refuses = Some((refusal, until));
        server.reachable_since = server.reachable_since.max(until + SILENCE);
    }

    fn lose_everything(&mut self) {
        self.note(|_| "** the server has lost its data".to_owned());
        self.restart();
        self.server().machine.lose_data();
    }

    fn set_clock_back(&mut self) {
        let back = self.random_time(10, 5_000) / 1000;
        self.note(|_| format!("** the server's clock is set back by {back} us"));
        self.server_mut().set_back_us += back;
    }
}

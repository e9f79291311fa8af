//! What goes wrong, and when.

use crate::plan::Condition;
use crate::plan::Weather;
use crate::time::{Nanos, SECOND, ms, nanos};
use crate::world::client::Phase;
use crate::world::server::Refusal;
use crate::world::{Event, World};
use redismutex_core::engine::Lane;

/// No connection stays silent for longer before it is given up.
const SILENCE: Nanos = 4 * SECOND;

impl World {
    pub(crate) fn next_fault(&mut self) {
        let peace = self.plan.peace;
        let shortest = if self.plan.weather == Weather::Deadly { peace * 2 / 3 } else { peace / 8 };
        let pause = self.rng.between(shortest, peace * 2);
        let when = self.now + nanos(pause);
        if self.plan.weather != Weather::Calm && when < self.plan.length {
            self.at(when, Event::Fault);
        }
    }

    pub(crate) fn some_time(&mut self, shortest_ms: u64, longest_ms: u64) -> Nanos {
        nanos(self.rng.between(ms(shortest_ms), ms(longest_ms)))
    }

    /// Something goes wrong. The process that died of it, if one did.
    pub(crate) fn fault(&mut self) -> Option<usize> {
        self.next_fault();
        let processes = 0..self.processes.len();
        let alive: Vec<_> = processes.filter(|it| self.processes[*it].is_alive).collect();
        if alive.is_empty() {
            return None;
        }
        let process = *self.rng.pick(&alive);
        // A lost connection may be replaced at once.
        self.disruptions += 1;
        let weather = self.plan.weather;
        if weather == Weather::Deadly {
            return Some(self.crash(process));
        }
        if weather == Weather::Late {
            self.hold_back(process);
            return None;
        }
        if weather == Weather::Failovers {
            return self.fault_of_replicas(process);
        }
        if self.plan.peers > 0 {
            return self.fault_of_peers(process);
        }
        match self.rng.below(if matches!(weather, Weather::Rough | Weather::External) {
            13
        } else {
            14
        }) {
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
            12 if self.plan.replicas > 0 => self.switch_over(),
            12 => self.cut_one(process),
            _ if weather == Weather::Forgetful => self.lose_everything(),
            _ => self.set_clock_back(),
        }
        None
    }

    /// Above all, servers are lost that had more to tell to their replicas.
    fn fault_of_replicas(&mut self, process: usize) -> Option<usize> {
        match self.rng.below(16) {
            _ if self.plan.without.is_some_and(|it| it != Condition::FormerPrimaryHasSynced)
                && self.rng.chance(0.3) =>
            {
                self.break_condition();
            }
            0 => self.cut_one(process),
            1 => self.stall_one(process),
            2 => self.pause(process),
            3 => return Some(self.crash(process)),
            4 if !self.is_failing_over => self.restart_with_less(),
            5 if !self.is_failing_over => self.switch_over(),
            _ => self.lose_primary(),
        }
        None
    }

    /// The server loses its data, and those who hold locks may stand still meanwhile.
    fn forget_unseen(&mut self) {
        self.end_connections(self.primary);
        let now = self.server().us(self.now);
        self.server_mut().set_started(now);
        self.begin_without_data();
        self.stand_still_unseen();
        if self.plan.lacks(Condition::SomebodyRemembers) {
            self.at(self.now, Event::Birth);
        }
    }

    /// Some processes are late to notice what becomes of the server.
    pub(crate) fn stand_still_unseen(&mut self) {
        for process in 0..self.processes.len() {
            if self.rng.chance(0.5) {
                self.stand_still(process, SECOND);
            }
        }
    }

    /// A process stands still for so long at least.
    pub(crate) fn stand_still(&mut self, process: usize, pause: Nanos) {
        let until = self.now + pause;
        let it = &mut self.processes[process];
        it.paused_until = it.paused_until.max(until);
    }

    /// What the promises across failovers do not survive.
    fn break_condition(&mut self) {
        let (by, other) = (self.some_time(100, 5_000), (self.primary + 1) % self.servers.len());
        match self.plan.without {
            Some(Condition::SteadyClock) => self.server_mut().jump(by),
            Some(Condition::LongestLease | Condition::SomebodyRemembers) => self.forget_unseen(),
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

    /// The primary restarts before anybody makes a replica the primary: with all data, with what a
    /// replica had, or with none.
    fn restart_with_less(&mut self) {
        self.restart();
        let old = (self.primary + 1) % self.servers.len();
        match self.rng.below(4) {
            0 => {}
            1 => return self.forget_unseen(),
            // What a former primary has granted to nobody's knowledge was never here.
            2 if self.servers[old].has_diverged => {}
            2 => self.server().machine.copy_data(&self.servers[old].machine),
            _ => return self.begin_without_data(),
        }
        self.begin_history();
    }

    /// The connections that a process has.
    pub(crate) fn wires_of(&self, process: usize) -> Vec<usize> {
        let is_open = |wire: &usize| {
            self.wires[*wire].process == process && self.wires[*wire].client.phase != Phase::Closed
        };
        (0..self.wires.len()).filter(is_open).collect()
    }

    fn some_wire(&mut self, process: usize) -> Option<usize> {
        let wires = self.wires_of(process);
        (!wires.is_empty()).then(|| *self.rng.pick(&wires))
    }

    pub(crate) fn cut_one(&mut self, process: usize) {
        let Some(wire) = self.some_wire(process) else { return };
        self.tally.cuts += 1;
        self.note(|_| format!("** connection {} of p{process} dies", wire + 1));
        self.cut(wire);
        if self.wires[wire].client.lane == Lane::Callers {
            // Until it has another one.
            self.processes[process].able_since = Nanos::MAX;
        }
    }

    pub(crate) fn stall_one(&mut self, process: usize) {
        let Some(wire) = self.some_wire(process) else { return };
        self.tally.stalls += 1;
        let until = self.now + self.some_time(50, 8_000);
        let (up, down) = *self.rng.pick(&[(true, false), (false, true), (true, true)]);
        let number = wire + 1;
        self.note(|_| {
            format!(
                "** connection {number} of p{process} stalls until {until}: up {up}, down {down}"
            )
        });
        self.stall(wire, up, down, until);
        let able = &mut self.processes[process].able_since;
        *able = (*able).max(until + SILENCE);
    }

    /// Requests of callers lie on their way.
    fn hold_back(&mut self, process: usize) {
        let is_of_callers = |wire: &usize| self.wires[*wire].client.lane == Lane::Callers;
        let Some(wire) = self.wires_of(process).into_iter().find(is_of_callers) else { return };
        self.tally.stalls += 1;
        let until = self.now + self.some_time(50, 8_000);
        self.note(|_| {
            format!("** requests over connection {} lie on their way until {until}", wire + 1)
        });
        self.stall(wire, true, false, until);
        let able = &mut self.processes[process].able_since;
        *able = (*able).max(until + SILENCE);
    }

    pub(crate) fn pause(&mut self, process: usize) {
        self.tally.pauses += 1;
        let (now, pause) = (self.now, self.some_time(5, 12_000));
        let it = &mut self.processes[process];
        let until = it.paused_until.max(now + pause);
        it.paused += until - it.paused_until.max(now);
        it.paused_until = until;
        it.able_since = it.able_since.max(until + SILENCE);
        self.note(|_| format!("** p{process} stands still until {until}"));
    }

    pub(crate) fn crash(&mut self, process: usize) -> usize {
        self.tally.crashes += 1;
        self.note(|_| format!("** p{process} dies"));
        let wires = self.wires_of(process);
        self.processes[process].is_alive = false;
        // Its machine closes the connections, unless that died too.
        let is_orderly = self.rng.chance(0.8);
        for wire in wires {
            self.wires[wire].client.phase = Phase::Closed;
            if is_orderly {
                self.close_up(wire);
            } else {
                self.cut(wire);
            }
        }
        let pause = self.some_time(50, 3_000);
        self.at(self.now + pause, Event::Birth);
        process
    }

    pub(crate) fn pause_server(&mut self) {
        self.tally.pauses += 1;
        let until = self.now + self.some_time(20, 6_000);
        self.note(|_| format!("** the server stands still until {until}"));
        let server = self.server_mut();
        server.paused_until = server.paused_until.max(until);
        server.able_since = server.able_since.max(until + SILENCE);
    }

    /// The server ends and comes back with its data.
    pub(crate) fn restart(&mut self) {
        self.tally.restarts += 1;
        // Where data may be lost, leases that go on meanwhile matter most.
        let longest = if self.plan.weather.forgets_grants() { 500 } else { 5_000 };
        let until = self.now + self.some_time(50, longest);
        self.note(|_| format!("** the server is away until {until}"));
        self.end_connections(self.primary);
        let run = format!("server {}, run {}", self.primary + 1, self.tally.restarts + 1);
        let server = self.server_mut();
        server.forget_scripts();
        (server.run, server.away_until) = (run, until);
        server.set_started(server.us(until));
        server.able_since = server.able_since.max(until + SILENCE);
        for process in &mut self.processes {
            process.able_since = Nanos::MAX;
        }
    }

    /// The server answers, and refuses.
    fn refuse(&mut self) {
        self.tally.refusals += 1;
        let allows_scripts = matches!(self.plan.weather, Weather::SetBack | Weather::External);
        let kinds = Refusal::KINDS.len() - usize::from(allows_scripts);
        let refusal = *self.rng.pick(&Refusal::KINDS[..kinds]);
        let until = self.now + self.some_time(20, 4_000);
        self.note(|_| format!("** the server refuses until {until}: {refusal:?}"));
        let server = self.server_mut();
        server.refuses = Some((refusal, until));
        server.able_since = server.able_since.max(until + SILENCE);
    }

    /// The replica takes the server's place and nothing is lost. Clients stay connected to the old
    /// one.
    fn switch_over(&mut self) {
        let old = self.primary;
        let Some(new) = (0..self.servers.len()).find(|it| *it != old) else { return };
        if self.now < self.server().paused_until.max(self.server().away_until) {
            // A server that stands still cannot hand over what the replica has not heard of.
            return;
        }
        self.replicate(new);
        self.promote(new);
        self.follow_primary(old);
        let until = self.now + self.some_time(1, 1_000);
        self.misled_until = until;
        let server = self.server_mut();
        server.able_since = server.able_since.max(until + SILENCE);
        for process in &mut self.processes {
            process.able_since = process.able_since.max(until + SILENCE);
        }
        // Some notice it by a connection that ends, and have one at either server.
        for wire in 0..self.wires.len() {
            if self.wires[wire].is_served && self.rng.chance(0.2) {
                self.cut(wire);
            }
        }
    }

    fn lose_everything(&mut self) {
        self.note(|_| "** the server has lost its data".to_owned());
        self.restart();
        self.server().machine.lose_data();
    }

    fn set_clock_back(&mut self) {
        let back = self.some_time(10, 5_000) / 1000;
        self.note(|_| format!("** the server's clock is set back by {back} us"));
        self.server_mut().set_back_us += back;
    }
}

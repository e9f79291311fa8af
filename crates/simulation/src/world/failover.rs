//! Replicas that lag, the Sentinels that make one of them the primary, and the news of it.

use crate::plan::Condition;
use crate::plan::Weather;
use crate::time::{MILLISECOND, Nanos, SECOND};
use crate::world::process::Process;
use crate::world::server::Server;
use crate::world::{Event, World};
use redismutex_core::engine::Lane;
use redismutex_testkit::Replication;

/// As servers say it that come from no other history.
pub(crate) const NO_HISTORY: &str = "0000000000000000000000000000000000000000";

impl World {
    /// A replica takes over, with the data that it has, and the others follow it.
    pub(crate) fn promote(&mut self, new: usize) {
        self.tally.failovers += 1;
        self.tally.acknowledged += u64::from(self.plan.acknowledged_by > 0);
        let old = std::mem::replace(&mut self.primary, new);
        (self.servers[new].follows, self.servers[new].missed) = (None, None);
        self.note(|_| format!("** server {} takes over", new + 1));
        self.cut_off_some(old);
        self.begin_history();
        self.servers[old].follows = None;
        if self.plan.weather == Weather::Failovers {
            self.tell_everybody();
        }
    }

    fn tell_everybody(&mut self) {
        for process in 0..self.processes.len() {
            let is_late = self.plan.has_partitions() && self.rng.chance(0.5);
            let longest = if is_late { 5 * SECOND } else { 100 * MILLISECOND };
            let told = self.now + self.latency() + self.rng.number() % longest;
            self.at(told, Event::News { process });
        }
        self.disruptions += 1;
    }

    /// The primary has been promoted or has restarted. Its replicas take in all of its data.
    pub(crate) fn begin_history(&mut self) {
        let history_before = self.server().machine.replication().history;
        let history = format!("{:040x}", self.tally.failovers + self.tally.restarts + 2);
        let now = Replication { history, history_before, ..Replication::default() };
        self.server().machine.set_replication(now);
        for number in 0..self.servers.len() {
            let it = &self.servers[number];
            if it.follows.is_some() && it.cut_off_until <= self.now {
                self.follow_primary(number);
            }
        }
    }

    /// The primary has restarted without any data. Its replicas drop theirs.
    pub(crate) fn begin_without_data(&mut self) {
        self.server().machine.lose_data();
        self.begin_history();
        let replication = self.server().machine.replication();
        let history_before = NO_HISTORY.to_owned();
        self.server().machine.set_replication(Replication { history_before, ..replication });
        self.server_mut().has_no_past = true;
    }

    /// From now on a server is a replica of the primary, and takes in all of its data before long.
    pub(crate) fn follow_primary(&mut self, server: usize) {
        let history = self.server().machine.replication().history;
        let replication = Replication { is_primary: false, history, ..Replication::default() };
        let (now, primary) = (self.now, self.primary);
        let it = &mut self.servers[server];
        it.machine.set_replication(replication);
        (it.follows, it.missed) = (Some(primary), Some(Vec::new()));
        let lag = self.lag_of_replicas();
        self.at(now + lag, Event::Replicate { server });
    }

    /// The primary dies or stands still. The Sentinels notice it after a while.
    pub(crate) fn lose_primary(&mut self) {
        if self.is_failing_over || self.plan.weather != Weather::Failovers {
            return;
        }
        self.is_failing_over = true;
        let old = self.primary;
        let is_first = self.plan.begins_with_failover && self.tally.failovers == 0;
        let longest = if is_first || self.rng.chance(0.5) { 300 } else { 3_000 };
        let noticed = self.now + self.some_time(100, longest);
        let is_believed =
            self.plan.has_partitions() && (self.plan.acknowledged_by == 0 || self.rng.chance(0.7));
        // Without Sentinels nobody tells the clients to leave a server that stands still.
        let dies = !is_believed && (self.plan.is_behind_address || self.rng.chance(0.5));
        self.note(|_| format!("** server {} {}", old + 1, if dies { "dies" } else { "stops" }));
        if dies {
            self.end_connections(old);
            self.servers[old].forget_scripts();
            self.servers[old].away_until = Nanos::MAX;
        } else {
            // Else it was cut off from the Sentinels alone, and goes on as before.
            if !is_believed {
                self.servers[old].paused_until = noticed + SECOND;
            }
            self.at(noticed + SECOND - 1, Event::Resume { server: old });
        }
        self.at(noticed, Event::Promote);
    }

    /// The Sentinels agree on a replica, however far behind it is, and tell everybody.
    pub(crate) fn end_failover(&mut self) {
        let old = self.primary;
        let takes_all = self.plan.lacks(Condition::FormerPrimaryHasSynced);
        let may_serve = |it: &&Server| it.follows == Some(old) && (takes_all || !it.has_diverged);
        let replicas = self.servers.iter().filter(may_serve);
        let replicas: Vec<_> = replicas.map(|it| it.number).collect();
        if replicas.is_empty() {
            return self.come_back();
        }
        let new = *self.rng.pick(&replicas);
        self.promote(new);
        if self.servers[old].away_until > self.now {
            let back = self.now + self.some_time(1, 3_000);
            self.at(back, Event::Rejoin { server: old });
        }
    }

    /// No replica can take over: the primary goes on before long, or restarts with its data.
    fn come_back(&mut self) {
        self.is_failing_over = false;
        if self.server().away_until > self.now {
            self.server_mut().away_until = self.now;
            self.begin_history();
        }
    }

    /// A primary that was stopped is about to go on where it stood, for as long as the Sentinels
    /// need to notice it. That everybody has heard of the new one by then is a condition.
    pub(crate) fn resume(&mut self, server: usize) {
        if !self.is_failing_over {
            return;
        }
        let has_heard = |it: &Process| !it.is_alive || it.known.is_at(self.primary);
        if server == self.primary || !self.processes.iter().all(has_heard) {
            self.servers[server].paused_until += SECOND / 2;
            return self.at(self.now + SECOND / 2, Event::Resume { server });
        }
        self.note(|_| format!("** server {} goes on", server + 1));
        let demoted = self.now + self.some_time(1, 3_000);
        self.at(demoted, Event::Rejoin { server });
    }

    /// A former primary becomes a replica.
    pub(crate) fn rejoin(&mut self, server: usize) {
        if server == self.primary {
            return;
        }
        self.is_failing_over = false;
        self.servers[server].away_until = 0;
        self.end_connections(server);
        for number in 0..self.servers.len() {
            if self.servers[number].follows == Some(server) {
                self.follow_primary(number);
            }
        }
        self.follow_primary(server);
        // It may have granted locks of which nobody else has heard.
        self.servers[server].has_diverged = true;
        self.note(|_| format!("** server {} is a replica now", server + 1));
    }

    /// The Sentinels tell a process who the primary is.
    pub(crate) fn hear_news(&mut self, process: usize) {
        if !self.put_off_for(process, || Event::News { process }) {
            let primary = self.primary;
            self.processes[process].known.learn(primary, None);
        }
    }

    /// A server that has restarted without any data relies on somebody who knew it before. That
    /// such a process comes first is a condition.
    pub(crate) fn comes_too_early(&self, process: usize, server: usize) -> bool {
        let knows = |it: &Process| match self.plan.peers {
            0 => !it.knows_history_of.is_empty(),
            _ => it.knows_history_of.contains(&server),
        };
        let remembers = |it: &Process| it.is_alive && it.at_work > 0 && knows(it);
        self.servers[server].has_no_past
            && !self.plan.lacks(Condition::SomebodyRemembers)
            && !knows(&self.processes[process])
            && self.processes.iter().any(remembers)
    }

    /// The server that a new connection to the address reaches.
    pub(crate) fn behind_the_address(&mut self) -> usize {
        let other = (0..self.servers.len()).find(|it| *it != self.primary);
        match other {
            Some(other) if self.now < self.misled_until && self.rng.chance(0.5) => other,
            _ => self.primary,
        }
    }

    /// The server that a process finds when it asks the Sentinels.
    pub(crate) fn named_by_sentinels(&mut self, process: usize, lane: Lane) -> usize {
        let primary = self.primary;
        self.processes[process].known.learn(primary, Some(lane));
        primary
    }

    /// The server ends all connections.
    pub(crate) fn end_connections(&mut self, server: usize) {
        for wire in 0..self.wires.len() {
            if self.wires[wire].is_served && self.wires[wire].server == server {
                self.end_service(wire);
                self.cut(wire);
            }
        }
    }
}

//! Replicas: what reaches them and when, and who waits for that.

use crate::plan::Weather;
use crate::time::{MILLISECOND, Nanos, SECOND};
use crate::world::message::Down;
use crate::world::network::Waits;
use crate::world::{Event, World};
use redismutex_testkit::{Published, Reply};

impl World {
    /// What is written and published reaches each replica a little later, all together.
    pub(crate) fn replicate_later(&mut self, primary: usize, published: &[Published]) {
        for number in 0..self.servers.len() {
            if self.servers[number].follows != Some(primary) {
                continue;
            }
            if self.servers[number].missed.is_none() {
                let lag = self.lag_of_replicas();
                self.at(self.now + lag, Event::Replicate { server: number });
            }
            let missed = self.servers[number].missed.get_or_insert_default();
            missed.extend_from_slice(published);
        }
    }

    pub(crate) fn lag_of_replicas(&mut self) -> Nanos {
        let (often, longest) = match self.plan.weather {
            Weather::Failovers if self.plan.acknowledged_by > 0 => (0.05, 4 * SECOND),
            Weather::Failovers => (0.5, 4 * SECOND),
            _ => (0.05, SECOND),
        };
        let lag = self.latency();
        lag + if self.rng.chance(often) { self.rng.number() % longest } else { 0 }
    }

    /// A replica takes in what it has missed. Messages are carried to its listeners, too.
    pub(crate) fn replicate(&mut self, server: usize) {
        let Some(primary) = self.servers[server].follows else { return };
        let down_until = self.servers[primary].away_until.max(self.servers[primary].paused_until);
        if down_until == Nanos::MAX {
            // The next history begins with all of its data.
            return;
        }
        if down_until > self.now {
            let lag = self.latency();
            return self.at(down_until + lag, Event::Replicate { server });
        }
        let Some(published) = self.servers[server].missed.take() else { return };
        self.servers[server].machine.copy_data(&self.servers[primary].machine);
        self.servers[server].has_diverged = false;
        self.servers[server].synced = self.now;
        self.publish(&published, server, None);
        self.answer_waits(primary);
    }

    /// Some replicas are cut off together with the former primary, and acknowledge what it grants.
    pub(crate) fn cut_off_some(&mut self, old: usize) {
        if self.plan.acknowledged_by == 0 {
            return;
        }
        for server in 0..self.servers.len() {
            if self.servers[server].follows == Some(old) && self.rng.chance(0.5) {
                let until = self.now + self.some_time(10, 4_000);
                self.servers[server].cut_off_until = until;
                self.at(until, Event::Follow { server });
            }
        }
    }

    /// A replica hears that there is another primary.
    pub(crate) fn follow_at_last(&mut self, server: usize) {
        if self.servers[server].follows.is_some_and(|it| it != self.primary) {
            self.follow_primary(server);
        }
    }

    /// `WAIT`: how many replicas have all that was written to this server until now.
    pub(crate) fn wait_for_replicas(&mut self, wire: usize, words: &[Vec<u8>]) {
        let number = |word: &[u8]| std::str::from_utf8(word).ok()?.parse::<u64>().ok();
        let [_, replicas, limit] = words else { return };
        let (replicas, limit) = (number(replicas).unwrap_or(0), number(limit).unwrap_or(0));
        if !self.server_of(wire).is_primary() {
            let error = "ERR WAIT cannot be used with replica instances.";
            return self.send_down(wire, Down::Reply(Reply::Error(error.to_owned())));
        }
        let since = self.now;
        let (replicas, behind) = (replicas as usize, Vec::new());
        self.wires[wire].waits = Some(Waits { since, replicas, behind });
        self.at(since + limit * MILLISECOND, Event::EndOfWait { wire, since });
        self.answer_waits(self.wires[wire].server);
    }

    /// How many replicas have all that was written to a server until then.
    fn acknowledge(&self, server: usize, written: Nanos) -> usize {
        let has_it = |it: &&crate::world::server::Server| {
            it.follows == Some(server) && (it.missed.is_none() || it.synced >= written)
        };
        self.servers.iter().filter(has_it).count()
    }

    /// Answers those for whom enough replicas have heard.
    fn answer_waits(&mut self, server: usize) {
        for wire in 0..self.wires.len() {
            let it = &self.wires[wire];
            let is_enough = |it: &Waits| self.acknowledge(server, it.since) >= it.replicas;
            if it.server == server && it.waits.as_ref().is_some_and(is_enough) {
                self.answer_wait(wire);
            }
        }
    }

    fn answer_wait(&mut self, wire: usize) {
        let Some(waits) = self.wires[wire].waits.take() else { return };
        let replicas = self.acknowledge(self.wires[wire].server, waits.since);
        self.note(|_| format!("   over {}: {replicas} replicas have it", wire + 1));
        self.send_down(wire, Down::Reply(Reply::Int(replicas as i64)));
        for up in waits.behind {
            self.at(self.now, Event::ToServer { wire, up, landed: true });
        }
    }

    /// The time is up.
    pub(crate) fn end_wait(&mut self, wire: usize, since: Nanos) {
        let until = self.server_of(wire).paused_until;
        if self.now < until {
            return self.at(until, Event::EndOfWait { wire, since });
        }
        if self.wires[wire].waits.as_ref().is_some_and(|it| it.since == since) {
            self.answer_wait(wire);
        }
    }
}

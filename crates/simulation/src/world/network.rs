//! Connections: two pipes, each in order, late and sometimes broken.

use crate::plan::Weather;
use crate::time::{MILLISECOND, Nanos, SECOND, nanos};
use crate::world::client::Client;
use crate::world::message::{Down, Up};
use crate::world::{Event, World};
use std::sync::Arc;
use std::time::Duration;

/// One direction.
struct Pipe {
    last: Nanos,
    stalled_until: Nanos,
    /// Nothing comes out from then on.
    dead_from: Nanos,
}

impl Pipe {
    const NEW: Self = Self { last: 0, stalled_until: 0, dead_from: Nanos::MAX };

    /// When that comes out which goes in now.
    fn arrival(&mut self, sent: Nanos, delay: Nanos) -> Nanos {
        self.last = self.last.max(sent.max(self.stalled_until) + delay);
        self.last
    }
}

/// What a connection waits for.
pub(crate) struct Waits {
    pub(crate) since: Nanos,
    pub(crate) replicas: usize,
    /// What came after the question.
    pub(crate) behind: Vec<Up>,
}

/// One connection.
pub(crate) struct Wire {
    pub(crate) process: usize,
    /// The server at the other end.
    pub(crate) server: usize,
    up: Pipe,
    down: Pipe,
    /// The server has not seen its end.
    pub(crate) is_served: bool,
    /// The channels that the server sends there.
    pub(crate) channels: Vec<Arc<str>>,
    /// The question to the replicas that holds up all that was sent after it.
    pub(crate) waits: Option<Waits>,
    /// The end at the process.
    pub(crate) client: Client,
}

impl World {
    pub(crate) fn latency(&mut self) -> Nanos {
        nanos(self.rng.around(self.plan.latency))
    }

    pub(crate) fn new_wire(&mut self, process: usize, server: usize, client: Client) -> usize {
        let (up, down, channels) = (Pipe::NEW, Pipe::NEW, Vec::new());
        let (is_served, waits) = (true, None);
        self.wires.push(Wire { process, server, up, down, is_served, channels, waits, client });
        let wire = self.wires.len() - 1;
        if let Some(until) = self.servers[server].is_cut_off_from(process, self.now) {
            self.stall(wire, true, true, until);
        }
        self.stall(wire, true, true, self.processes[process].offline_until);
        wire
    }

    /// Sends to the server; `lag` passes before the bytes leave.
    pub(crate) fn send_up(&mut self, wire: usize, up: Up, lag: Nanos) {
        let delay = self.latency() + lag;
        let when = self.wires[wire].up.arrival(self.now, delay);
        self.at(when, Event::ToServer { wire, up, landed: false });
    }

    pub(crate) fn send_down(&mut self, wire: usize, down: Down) {
        let delay = self.latency();
        let when = self.wires[wire].down.arrival(self.now, delay);
        self.at(when, Event::ToProcess { wire, down, landed: false });
    }

    pub(crate) fn is_lost_up(&self, wire: usize) -> bool {
        self.wires[wire].up.dead_from <= self.now
    }

    pub(crate) fn is_lost_down(&self, wire: usize) -> bool {
        self.wires[wire].down.dead_from <= self.now
    }

    /// The connection dies: what is under way may or may not come out, and either side notices
    /// soon, late or when it next has something to say.
    pub(crate) fn cut(&mut self, wire: usize) {
        for is_up in [true, false] {
            let is_spared = self.rng.chance(0.5);
            let it = &mut self.wires[wire];
            let pipe = if is_up { &mut it.up } else { &mut it.down };
            let dead_from = if is_spared { self.now.max(pipe.last + 1) } else { self.now };
            pipe.dead_from = pipe.dead_from.min(dead_from);
        }
        let noticed = self.now + self.latency() * 2;
        if self.rng.chance(0.7) {
            self.at(noticed, Event::ToProcess { wire, down: Down::Closed, landed: false });
        }
        self.server_notices(wire, 0.7);
    }

    /// Drops everything in both directions, including what is under way.
    pub(crate) fn lose_all(&mut self, wire: usize) {
        let it = &mut self.wires[wire];
        (it.up.dead_from, it.down.dead_from) = (self.now, self.now);
    }

    /// The server learns of the end of a connection: soon with that chance, at last in any case.
    pub(crate) fn server_notices(&mut self, wire: usize, soon: f64) {
        let is_soon = self.rng.chance(soon);
        // Where one death follows the other, the first is noticed before the second.
        let latest = match self.plan.weather {
            Weather::Deadly => self.plan.longest_expiry,
            _ => Duration::from_secs(30),
        };
        let late = self.rng.between(Duration::from_secs(1), latest.max(Duration::from_secs(2)));
        let pause = if is_soon { self.latency() * 2 } else { nanos(late) };
        self.at(self.now + pause, Event::ToServer { wire, up: Up::Closed, landed: true });
    }

    /// Nothing passes for a time; what was sent comes out afterwards.
    pub(crate) fn stall(&mut self, wire: usize, up: bool, down: bool, until: Nanos) {
        let it = &mut self.wires[wire];
        for (pipe, stalls) in [(&mut it.up, up), (&mut it.down, down)] {
            if stalls {
                pipe.stalled_until = pipe.stalled_until.max(until);
            }
        }
    }

    /// A process closes its end. What it sent before still arrives first.
    pub(crate) fn close_up(&mut self, wire: usize) {
        self.send_up(wire, Up::Closed, 0);
        if self.is_lost_up(wire) || self.wires[wire].up.stalled_until > self.now {
            self.server_notices(wire, 0.0);
        }
    }

    /// What passes between reading the clock and writing the bytes: next to nothing, unless the
    /// thread loses its processor just then.
    pub(crate) fn lag(&mut self) -> Nanos {
        let is_long = self.plan.late_turns > 0.0 && self.rng.chance(0.005);
        self.rng.number() % if is_long { SECOND } else { MILLISECOND / 10 }
    }
}

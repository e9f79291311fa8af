//! Connections. Each is a pair of ordered pipes that can delay, stall and break.

use crate::plan::FaultMix;
use crate::time::{MILLISECOND, Nanos, SECOND, nanos};
use crate::world::client::ClientEnd;
use crate::world::message::{Downstream, Upstream};
use crate::world::{Event, World};
use std::sync::Arc;
use std::time::Duration;

/// One direction of a connection.
struct Pipe {
    /// The arrival time of the last message sent.
    last: Nanos,
    stalled_until: Nanos,
    /// Messages that would arrive from this time on are lost.
    dead_from: Nanos,
}

impl Pipe {
    const NEW: Self = Self { last: 0, stalled_until: 0, dead_from: Nanos::MAX };

    /// The arrival time of a message, which never overtakes an earlier message.
    fn arrival(&mut self, sent: Nanos, delay: Nanos) -> Nanos {
        self.last = self.last.max(sent.max(self.stalled_until) + delay);
        self.last
    }
}

/// A WAIT command that blocks its connection until enough replicas have synced or it times out.
pub(crate) struct BlockedWait {
    pub(crate) since: Nanos,
    pub(crate) replicas: usize,
}

/// A connection between a process and a server. A `wire` variable is an index in `World::wires`.
pub(crate) struct TcpConnection {
    pub(crate) process: usize,
    pub(crate) server: usize,
    /// The address that was dialled, if the server is a node of a cluster.
    pub(crate) address: Option<usize>,
    /// Whether it only reads the server's state.
    pub(crate) is_visit: bool,
    up: Pipe,
    down: Pipe,
    /// Whether the server still considers the connection open.
    pub(crate) is_served: bool,
    /// The subscriptions, as the server sees them.
    pub(crate) channels: Vec<Arc<str>>,
    pub(crate) waits: Option<BlockedWait>,
    /// The requests behind a WAIT that have not run yet. Later ones must not overtake them.
    pub(crate) behind_wait: Vec<Upstream>,
    /// When a request of this connection last changed the server's data.
    pub(crate) written_at: Nanos,
    pub(crate) client: ClientEnd,
}

impl TcpConnection {
    pub(crate) fn stalled_until(&self) -> Nanos {
        self.up.stalled_until.max(self.down.stalled_until)
    }
}

impl World {
    pub(crate) fn latency(&mut self) -> Nanos {
        let typical = self.plan.latency;
        nanos(if self.plan.has_fixed_latency { typical } else { self.rng.around(typical) })
    }

    pub(crate) fn new_wire(&mut self, process: usize, server: usize, client: ClientEnd) -> usize {
        let (up, down, channels) = (Pipe::NEW, Pipe::NEW, Vec::new());
        let (is_served, waits) = (true, None);
        self.wires.push(TcpConnection {
            process,
            server,
            address: None,
            is_visit: false,
            up,
            down,
            is_served,
            channels,
            waits,
            behind_wait: Vec::new(),
            written_at: 0,
            client,
        });
        let wire = self.wires.len() - 1;
        if let Some(until) = self.servers[server].is_cut_off_from(process, self.now) {
            self.stall(wire, true, true, until);
        }
        self.stall(wire, true, true, self.processes[process].offline_until);
        self.stall_across_split(wire);
        if self.processes[process].hangs.contains(&self.now) {
            self.lose_all(wire);
            self.close_at_server(wire);
        }
        wire
    }

    /// A connection attempt whose look-up fails, so that it reaches no server.
    pub(crate) fn unresolved_wire(&mut self, process: usize, client: ClientEnd) -> usize {
        let wire = self.new_wire(process, self.primary, client);
        self.wires[wire].is_served = false;
        let when = self.now + self.latency();
        self.schedule(when, Event::ToProcess { wire, down: Downstream::Refused, landed: true });
        wire
    }

    /// Sends a message to the server, after a local delay of `lag`.
    pub(crate) fn send_up(&mut self, wire: usize, up: Upstream, lag: Nanos) {
        let delay = self.latency() + lag;
        let when = self.wires[wire].up.arrival(self.now, delay);
        self.schedule(when, Event::ToServer { wire, up, landed: false });
    }

    pub(crate) fn send_down(&mut self, wire: usize, down: Downstream) {
        let delay = self.latency() + self.servers[self.wires[wire].server].distance;
        let when = self.wires[wire].down.arrival(self.now, delay);
        self.schedule(when, Event::ToProcess { wire, down, landed: false });
    }

    pub(crate) fn is_lost_up(&self, wire: usize) -> bool {
        self.wires[wire].up.dead_from <= self.now
    }

    pub(crate) fn is_lost_down(&self, wire: usize) -> bool {
        self.wires[wire].down.dead_from <= self.now
    }

    /// Breaks a connection. Messages in flight may or may not arrive. Each side notices the break
    /// soon, late, or at its next request.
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
            let down = Downstream::Closed;
            self.schedule(noticed, Event::ToProcess { wire, down, landed: false });
        }
        self.server_notices(wire, 0.7);
    }

    /// Drops all messages in both directions, including messages in flight.
    pub(crate) fn lose_all(&mut self, wire: usize) {
        let it = &mut self.wires[wire];
        (it.up.dead_from, it.down.dead_from) = (self.now, self.now);
    }

    /// Schedules when the server notices a closed connection: quickly with probability `soon`,
    /// otherwise after seconds.
    pub(crate) fn server_notices(&mut self, wire: usize, soon: f64) {
        let is_soon = self.rng.chance(soon);
        // In `FaultMix::Deadly`, each crash is noticed before the next crash.
        let latest = match self.plan.fault_mix {
            FaultMix::Deadly => self.plan.longest_expiry,
            _ => Duration::from_secs(30),
        };
        let late = self.rng.between(Duration::from_secs(1), latest.max(Duration::from_secs(2)));
        let pause = if is_soon { self.latency() * 2 } else { nanos(late) };
        let closed = Event::ToServer { wire, up: Upstream::Closed, landed: true };
        self.schedule(self.now + pause, closed);
    }

    /// Holds back new messages in the given directions until `until`.
    pub(crate) fn stall(&mut self, wire: usize, up: bool, down: bool, until: Nanos) {
        let it = &mut self.wires[wire];
        for (pipe, stalls) in [(&mut it.up, up), (&mut it.down, down)] {
            if stalls {
                pipe.stalled_until = pipe.stalled_until.max(until);
            }
        }
    }

    /// Closes the client's end. Messages that were sent earlier arrive first.
    pub(crate) fn close_up(&mut self, wire: usize) {
        self.send_up(wire, Upstream::Closed, 0);
        if self.is_lost_up(wire) || self.wires[wire].up.stalled_until > self.now {
            self.server_notices(wire, 0.0);
        }
    }

    /// Draws the delay between a client reading its clock and writing a request. The delay is tiny,
    /// unless the thread is preempted.
    pub(crate) fn lag(&mut self) -> Nanos {
        if self.plan.has_fixed_latency {
            return 0;
        }
        let is_long = self.plan.late_turns > 0.0 && self.rng.chance(0.005);
        self.rng.number() % if is_long { SECOND } else { MILLISECOND / 10 }
    }
}

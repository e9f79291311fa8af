//! The process's end of a connection: the engine's `Connection`, and what comes in over it.

use crate::mutant::Twist;
use crate::plan::Weather;
use crate::time::{Nanos, SECOND};
use crate::world::message::{Down, Met, Up, names_history, value};
use crate::world::{Event, World};
use redismutex_core::engine::{Inbox, Lane, ReplySlot};
use redismutex_core::protocol::{Fault, Push, Value};
use redismutex_core::{ConnectionId, Instant};
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Greeting,
    Open,
    Closed,
}

/// The state of the process's end.
pub(crate) struct Client {
    pub(crate) lane: Lane,
    inbox: Arc<Inbox>,
    pub(crate) phase: Phase,
    /// How the greeting ended.
    pub(crate) greeted: Option<Result<Met, Fault>>,
    pub(crate) dialler: Option<Waker>,
    /// The replies that are to come, in order.
    expected: VecDeque<ReplySlot>,
    pub(crate) channels: Vec<Arc<str>>,
    pub(crate) last_reply: Instant,
}

impl Client {
    pub(crate) fn new(lane: Lane, inbox: Arc<Inbox>, now: Instant) -> Self {
        Self {
            lane,
            inbox,
            phase: Phase::Greeting,
            greeted: None,
            dialler: None,
            expected: VecDeque::new(),
            channels: Vec::new(),
            last_reply: now,
        }
    }
}

impl World {
    /// Writes a request whose reply goes to `slot`.
    pub(crate) fn put(&mut self, wire: usize, up: Up, slot: ReplySlot) {
        let process = self.wires[wire].process;
        if !self.processes[process].is_alive {
            return;
        }
        if self.wires[wire].client.phase == Phase::Closed {
            return slot
                .fill(Err(Fault::not_sent("the connection is closed")), self.clock(process));
        }
        self.wires[wire].client.expected.push_back(slot);
        if Arc::ptr_eq(&self.wires[wire].client.inbox, &self.processes[process].inbox) {
            self.tally.requests += 1;
        }
        let lag = self.lag();
        self.send_up(wire, up, lag);
    }

    /// The process gives a connection up, or has noticed its end.
    pub(crate) fn close(&mut self, wire: usize, why: &str) {
        let process = self.wires[wire].process;
        let client = &mut self.wires[wire].client;
        let before = std::mem::replace(&mut client.phase, Phase::Closed);
        if before == Phase::Closed || !self.processes[process].is_alive {
            return;
        }
        let (expected, inbox) = (std::mem::take(&mut client.expected), client.inbox.clone());
        let lane = client.lane;
        self.note(|_| format!("p{process} closes connection {} ({lane:?}): {why}", wire + 1));
        self.close_up(wire);
        let now = self.clock(process);
        for slot in expected {
            let broke = format!("the connection broke: {why}");
            slot.fill(
                match () {
                    () if self.plan.is(Twist::SilenceIsSuccess) => Ok(Value::Int(1)),
                    () if self.plan.is(Twist::SilenceIsNotSent) => Err(Fault::not_sent(broke)),
                    () => Err(Fault::unknown(broke)),
                },
                now,
            );
        }
        if before == Phase::Open {
            inbox.closed(Some(ConnectionId(wire as u64)));
            if lane == Lane::Callers {
                // Until it has another one.
                self.processes[process].able_since = Nanos::MAX;
            }
        }
    }

    /// Bytes come to a process.
    pub(crate) fn at_process(&mut self, wire: usize, down: Down, landed: bool) {
        let process = self.wires[wire].process;
        if !self.processes[process].is_alive
            || self.wires[wire].client.phase == Phase::Closed
            || (!landed && self.is_lost_down(wire) && !matches!(down, Down::Closed))
        {
            return;
        }
        let until = self.processes[process].paused_until;
        if self.now < until {
            return self.put_off(until, Event::ToProcess { wire, down, landed: true });
        }
        let (now, server) = (self.clock(process), self.wires[wire].server);
        let client = &mut self.wires[wire].client;
        if !matches!(down, Down::Message(_) | Down::Unsubscribed(_)) {
            client.last_reply = now;
        }
        match down {
            Down::Opened(server) => self.greeted(wire, Ok(server)),
            Down::Refused(why) if why.is_empty() => {
                self.greeted(wire, Err(Fault::not_sent("no connection: refused")));
            }
            Down::Refused(why) => self.greeted(wire, Err(Fault::of_server(&why))),
            Down::Closed if client.phase == Phase::Greeting => {
                self.greeted(wire, Err(Fault::not_sent("the server closed the connection")));
            }
            Down::Closed => self.close(wire, "the server closed it"),
            Down::Subscribed(channel) => {
                client.channels.push(channel);
                if let Some(slot) = client.expected.pop_front() {
                    slot.fill(Ok(Value::Nil), now);
                }
            }
            Down::Unsubscribed(channel) => {
                client.channels.retain(|known| *known != channel);
                client.inbox.unsubscribed(ConnectionId(wire as u64), channel.as_bytes());
            }
            Down::Reply(reply) => {
                if names_history(&reply) {
                    self.processes[process].knows_history_of.insert(server);
                }
                if let Some(slot) = client.expected.pop_front() {
                    slot.fill(value(reply), now);
                }
            }
            Down::Message(message) => {
                if let Some(push) = Push::parse(&message) {
                    client.inbox.message(now, ConnectionId(wire as u64), push);
                }
            }
        }
    }

    fn greeted(&mut self, wire: usize, outcome: Result<Met, Fault>) {
        let client = &mut self.wires[wire].client;
        if client.phase != Phase::Greeting {
            return;
        }
        client.phase = if outcome.is_ok() { Phase::Open } else { Phase::Closed };
        let is_new = outcome.is_ok() && client.lane == Lane::Callers;
        client.greeted = Some(outcome);
        client.dialler.take().into_iter().for_each(Waker::wake);
        if is_new {
            if self.plan.weather == Weather::Restarts {
                let server = self.wires[wire].server;
                self.processes[self.wires[wire].process].knows_history_of.insert(server);
            }
            let it = &mut self.processes[self.wires[wire].process];
            // Everybody asks within the longest pause between attempts.
            let before = if it.able_since == Nanos::MAX { 0 } else { it.able_since };
            it.able_since = before.max(self.now + SECOND);
        }
    }

    /// The channels to which the server says that it subscribed the connection while it greeted.
    pub(crate) fn has_channels(&mut self, wire: usize, channels: &[Arc<str>]) {
        self.wires[wire].client.channels.extend_from_slice(channels);
    }
}

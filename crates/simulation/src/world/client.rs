//! The client's end of a connection, and the handling of incoming messages.

use crate::mutant::InjectedBug;
use crate::time::{Nanos, SECOND};
use crate::world::message::{Downstream, Upstream, value};
use crate::world::{Event, World};
use redismutex_core::engine::{Inbox, Lane, ReplySlot};
use redismutex_core::protocol::{Fault, Push, Value};
use redismutex_core::{ConnectionId, Instant};
use std::collections::VecDeque;
use std::sync::Arc;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ConnectionPhase {
    Handshake,
    Open,
    Closed,
}

/// The state of a connection as its process sees it.
pub(crate) struct ClientEnd {
    pub(crate) lane: Lane,
    inbox: Arc<Inbox>,
    pub(crate) phase: ConnectionPhase,
    /// Where each outstanding reply goes, in the order of the requests.
    expected: VecDeque<ReplySlot>,
    pub(crate) channels: Vec<Arc<str>>,
    pub(crate) last_reply: Instant,
}

impl ClientEnd {
    pub(crate) fn new(lane: Lane, inbox: Arc<Inbox>, now: Instant) -> Self {
        Self {
            lane,
            inbox,
            phase: ConnectionPhase::Handshake,
            expected: VecDeque::new(),
            channels: Vec::new(),
            last_reply: now,
        }
    }
}

impl World {
    /// Sends a request to the server. Its reply will be stored in `slot`.
    pub(crate) fn put(&mut self, wire: usize, up: Upstream, slot: ReplySlot) {
        let process = self.wires[wire].process;
        if !self.processes[process].is_alive {
            return;
        }
        if self.wires[wire].client.phase == ConnectionPhase::Closed {
            return slot
                .fill(Err(Fault::not_sent("the connection is closed")), self.clock(process));
        }
        let is_reading = matches!(&up, Upstream::Request(call) if call.reads_replicas())
            && self.plan.reads_replicas(process);
        let client = &mut self.wires[wire].client;
        client.expected.push_back(slot);
        let is_of_engine = Arc::ptr_eq(&client.inbox, &self.processes[process].inbox);
        if is_of_engine && client.phase == ConnectionPhase::Open {
            self.tally.readings += u64::from(is_reading);
            self.tally.requests += u64::from(!is_reading);
            let is_status = matches!(&up, Upstream::Request(call) if call.is_plain_info());
            self.tally.status_reads += u64::from(is_status);
        }
        let lag = self.lag();
        self.send_up(wire, up, lag);
    }

    /// Closes the client's end, and fails its outstanding requests.
    pub(crate) fn close(&mut self, wire: usize, why: &str) {
        let process = self.wires[wire].process;
        let client = &mut self.wires[wire].client;
        let before = std::mem::replace(&mut client.phase, ConnectionPhase::Closed);
        if before == ConnectionPhase::Closed || !self.processes[process].is_alive {
            return;
        }
        let (expected, inbox) = (std::mem::take(&mut client.expected), client.inbox.clone());
        let lane = client.lane;
        self.note(|_| format!("p{process} closes connection {} ({lane:?}): {why}", wire + 1));
        self.close_up(wire);
        let now = self.clock(process);
        for slot in expected {
            let broke = format!("the connection broke: {why}");
            let bug = if before == ConnectionPhase::Open { self.plan.injected_bug() } else { None };
            let reply = match bug {
                Some(InjectedBug::SilenceIsSuccess) => Ok(Value::Int(1)),
                Some(InjectedBug::SilenceIsNotSent) => Err(Fault::not_sent(broke)),
                _ => Err(Fault::unknown(broke)),
            };
            slot.fill(reply, now);
        }
        if before == ConnectionPhase::Open {
            inbox.closed(Some(ConnectionId(wire as u64)), now);
            if lane == Lane::Callers {
                // The process is unreachable until it reconnects.
                self.processes[process].reachable_since = Nanos::MAX;
            }
        }
    }

    pub(crate) fn deliver_to_process(&mut self, wire: usize, down: Downstream, landed: bool) {
        let process = self.wires[wire].process;
        if !self.processes[process].is_alive
            || self.wires[wire].client.phase == ConnectionPhase::Closed
            || (!landed && self.is_lost_down(wire) && !matches!(down, Downstream::Closed))
        {
            return;
        }
        let until = self.processes[process].paused_until;
        if self.now < until {
            return self.defer(until, Event::ToProcess { wire, down, landed: true });
        }
        let now = self.clock(process);
        let client = &mut self.wires[wire].client;
        if !matches!(down, Downstream::Message(_) | Downstream::Unsubscribed(_)) {
            client.last_reply = now;
        }
        match down {
            Downstream::Refused => self.close(wire, "the server refused it"),
            Downstream::Closed => self.close(wire, "the server closed it"),
            Downstream::Subscribed(channel) => {
                client.channels.push(channel);
                if let Some(slot) = client.expected.pop_front() {
                    slot.fill(Ok(Value::Nil), now);
                }
            }
            Downstream::Unsubscribed(channel) => {
                client.channels.retain(|known| *known != channel);
                client.inbox.unsubscribed(ConnectionId(wire as u64), channel.as_bytes());
            }
            Downstream::Reply(reply) => {
                if let Some(slot) = client.expected.pop_front() {
                    slot.fill(value(reply), now);
                }
            }
            Downstream::Message(message) => {
                if let Some(push) = Push::parse(&message) {
                    client.inbox.message(now, ConnectionId(wire as u64), push);
                }
            }
        }
    }

    /// Ends the handshake, unless the connection has closed meanwhile.
    pub(crate) fn open(&mut self, wire: usize) {
        let process = self.wires[wire].process;
        let client = &mut self.wires[wire].client;
        if client.phase != ConnectionPhase::Handshake {
            return;
        }
        client.phase = ConnectionPhase::Open;
        let it = &mut self.processes[process];
        if client.lane == Lane::Callers {
            // Allow one second, the longest backoff, for every waiter to retry.
            let before = if it.reachable_since == Nanos::MAX { 0 } else { it.reachable_since };
            it.reachable_since = before.max(self.now + SECOND);
        }
    }
}

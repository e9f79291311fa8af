//! The engine's `Connection` over the simulated network.

use crate::mutant::InjectedBug;
use crate::sim::Sim;
use crate::world::client::{ClientEnd, ConnectionPhase};
use crate::world::message::{Call, Upstream};
use redismutex_core::engine::handshake::ServerIdentity;
use redismutex_core::engine::{
    CallMode, CheckedCall, Connection, EarlyCheck, ReplicaCheck, Reply, ServerFacts, WriteMode,
};
use redismutex_core::protocol::failover::confirmation::SentinelReading;
use redismutex_core::protocol::plain::RawCommand;
use redismutex_core::protocol::{Request, Script};
use redismutex_core::{ConnectionId, Instant};
use std::cell::OnceCell;
use std::sync::Arc;

/// The engine's handle to a simulated connection. `wire` is its index in `World::wires`.
pub(crate) struct SimConnection {
    pub(crate) sim: Sim,
    pub(crate) wire: usize,
    /// `None` during the handshake.
    pub(crate) identity: Option<ServerIdentity>,
    /// Whether Sentinels named the server.
    pub(crate) is_watched: bool,
    /// Set only with [`InjectedBug::CheckIsReused`].
    pub(crate) first_check: OnceCell<Arc<ReplicaCheck>>,
}

impl SimConnection {
    pub(crate) fn new(sim: Sim, wire: usize, is_watched: bool) -> Self {
        Self { sim, wire, identity: None, is_watched, first_check: OnceCell::new() }
    }

    fn client<T>(&self, read: impl FnOnce(&ClientEnd) -> T) -> T {
        self.sim.with(|world| read(&world.wires[self.wire].client))
    }

    pub(crate) fn ask(&self, call: Call) -> Reply {
        self.sim.judge(|judge, world| {
            judge.on_request(world, self.wire, &call);
            judge.count_crowd_request(self.wire, &call);
        });
        self.put(Upstream::Request(call))
    }

    fn put(&self, up: Upstream) -> Reply {
        let (slot, reply) = Reply::new();
        self.sim.with(|world| world.put(self.wire, up, slot));
        reply
    }
}

impl Connection for SimConnection {
    fn id(&self) -> ConnectionId {
        ConnectionId(self.wire as u64)
    }

    fn server(&self) -> Option<&str> {
        self.identity.as_ref()?.run_id.as_deref()
    }

    fn facts(&self) -> ServerFacts {
        self.identity.as_ref().map(|it| it.facts).unwrap_or_default()
    }

    fn sentinel_readings(&self) -> Option<Vec<SentinelReading>> {
        self.is_watched.then(|| self.sim.with(|world| world.sentinel_readings(self.wire)))
    }

    fn ask_sentinels(&self) -> Reply {
        let (slot, reply) = Reply::new();
        if !self.sim.with(|world| world.ask_sentinels(self.wire, slot)) {
            self.sim.judge(|judge, world| judge.on_unconfirmed(world, self.wire));
        }
        reply
    }

    fn call(&self, script: Script, request: &Request, mode: CallMode) -> Reply {
        // To exercise the batch script, every third connection sends requests as batches of one.
        let is_alone = mode == CallMode::MayBatch && !self.wire.is_multiple_of(3);
        let mode = if is_alone { CallMode::ByDigest } else { mode };
        self.ask(Call::Script { script, mode, request: request.clone() })
    }

    fn call_with_check(
        &self,
        script: Script,
        request: &Request,
        mode: CallMode,
        early: EarlyCheck,
    ) -> CheckedCall {
        let reply = self.call(script, request, mode);
        if !early.suits(WriteMode::Alone) {
            return CheckedCall { reply, check: None };
        }
        let mut check = early.request.awaiting(self.send(&early.request.commands()));
        if self.sim.with(|world| world.plan.has_bug(InjectedBug::CheckIsReused)) {
            check = self.first_check.get_or_init(|| check).clone();
        }
        CheckedCall { reply, check: Some(check) }
    }

    fn send(&self, commands: &[RawCommand]) -> Vec<Reply> {
        commands.iter().map(|argv| self.ask(Call::Command(argv.clone()))).collect()
    }

    fn subscribe(&self, channel: &str) -> Reply {
        self.put(Upstream::Subscribe(channel.into()))
    }

    fn is_subscribed(&self, channel: &str) -> bool {
        self.client(|it| it.channels.iter().any(|known| **known == *channel))
    }

    fn takes_messages(&self) -> bool {
        self.sim.with(|world| world.processes[world.wires[self.wire].process].takes_messages)
    }

    fn is_closed(&self) -> bool {
        self.client(|it| it.phase == ConnectionPhase::Closed)
    }

    fn close(&self, why: &str) {
        self.sim.with(|world| world.close(self.wire, why));
    }

    fn last_reply(&self) -> Instant {
        self.client(|it| it.last_reply)
    }

    fn read_if_idle(&self) {}
}

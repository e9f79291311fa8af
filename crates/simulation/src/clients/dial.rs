//! A connection attempt over the simulated network. The core's handshake judges the server.

use crate::clients::connection::SimConnection;
use crate::clients::env::{Endpoint, SimEnv, Sleep};
use crate::mutant::InjectedBug;
use crate::world::World;
use crate::world::addresses::node_at;
use crate::world::client::{ClientEnd, ConnectionPhase};
use crate::world::message::Upstream;
use redismutex_core::engine::handshake::{ExpectedRole, ServerQuery, User};
use redismutex_core::engine::{ConnectOptions, Env as _, Lane};
use redismutex_core::protocol::Fault;
use redismutex_core::{DEFAULT_REPLY_TIMEOUT, Instant};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

type Handshake = Pin<Box<dyn Future<Output = Result<SimConnection, Fault>>>>;

/// A connection attempt. Dropping it early closes the connection.
pub(crate) struct Dial {
    env: SimEnv,
    wire: usize,
    begun: Instant,
    handshake: Handshake,
    limit: Sleep,
}

impl Dial {
    pub(super) fn begin(env: &SimEnv, options: ConnectOptions) -> Self {
        let process = env.process;
        env.judge(|judge, world| judge.on_connect(world, process, &options.inbox));
        let wire = env.sim.with(|world| open_wire(world, env, &options));
        let skips_confirmation = env.sim.with(|world| world.processes[process].skips_confirmation);
        let is_watched = env.endpoint == Endpoint::Sentinels && !skips_confirmation;
        let connection = SimConnection::new(env.sim.clone(), wire, is_watched);
        let expected = match env.endpoint {
            Endpoint::Replica(_) => ExpectedRole::Any,
            _ if options.is_visit => ExpectedRole::Any,
            _ => ExpectedRole::Primary,
        };
        let query = ServerQuery::send(&connection, &options, User::Anonymous, None, expected);
        let is_local = env.sim.with(|world| world.plan.has_local_servers);
        let handshake = Box::pin(async move {
            let mut identity = query.judge(&connection, &options).await?;
            identity.facts.is_local = is_local;
            Ok(SimConnection { identity: Some(identity), ..connection })
        });
        let begun = env.now();
        let limit = env.sleep_until(begun + DEFAULT_REPLY_TIMEOUT);
        Self { env: env.clone(), wire, begun, handshake, limit }
    }

    /// When a command of the handshake was last answered.
    pub(super) fn last_reply(&self) -> Option<Instant> {
        let read = self.env.sim.with(|world| world.wires[self.wire].client.last_reply);
        (read > self.begun).then_some(read)
    }
}

fn open_wire(world: &mut World, env: &SimEnv, options: &ConnectOptions) -> usize {
    let (process, lane) = (env.process, options.lane);
    let client = ClientEnd::new(lane, options.inbox.clone(), world.clock(process));
    let at_node = |address| (node_at(address), Some(address));
    let is_question = options.is_visit && env.endpoint == Endpoint::Address;
    world.tally.questions += u64::from(is_question);
    let (server, address) = match env.endpoint {
        _ if is_question && world.plan.has_bug(InjectedBug::QuestionSkipsLookUp) => {
            let wire = world.wires_of(process).first().copied();
            (wire.map_or(world.primary, |it| world.wires[it].server), None)
        }
        Endpoint::Address => match world.look_up(process) {
            Some(server) => (server, None),
            None => return world.unresolved_wire(process, client),
        },
        Endpoint::Sentinels => (world.resolve_by_sentinels(process, lane), None),
        Endpoint::Voter(number) => (number, None),
        Endpoint::Replica(address) => (node_at(address), None),
        Endpoint::Member(address) => at_node(address),
        Endpoint::Name(name) => at_node(world.resolve_name(name)),
    };
    let wire = world.new_wire(process, server, client);
    world.wires[wire].address = address;
    world.wires[wire].is_visit = options.is_visit;
    // The TCP handshake takes one round trip.
    let lag = world.latency() * 2;
    let (channels, loads_scripts) = (options.channels.clone(), lane == Lane::Callers);
    world.send_up(wire, Upstream::Open { channels, loads_scripts }, lag);
    wire
}

impl Future for Dial {
    type Output = Result<Arc<SimConnection>, Fault>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = match self.handshake.as_mut().poll(cx) {
            Poll::Ready(outcome) => outcome,
            Poll::Pending => {
                std::task::ready!(Pin::new(&mut self.limit).poll(cx));
                Err(Fault::not_sent("the handshake timed out"))
            }
        };
        // A failed attempt is closed by its drop, because a poll must wake nobody.
        if outcome.is_ok() {
            self.env.sim.with(|world| world.open(self.wire));
        }
        Poll::Ready(outcome.map(Arc::new))
    }
}

impl Drop for Dial {
    fn drop(&mut self) {
        self.env.sim.with(|world| {
            if world.wires[self.wire].client.phase == ConnectionPhase::Handshake {
                world.close(self.wire, "the attempt was dropped");
            }
        });
    }
}

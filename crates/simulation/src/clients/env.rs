//! The engine's `Env` for a process of the simulated world.

use crate::clients::connection::Link;
use crate::judge::Judge;
use crate::mutant::Twist;
use crate::sim::Sim;
use crate::world::client::{Client, Phase};
use crate::world::message::Up;
use crate::world::slots::{address_of, member_at};
use crate::world::{Alarm, World};
use redismutex_core::Instant;
use redismutex_core::engine::{ConnectOptions, Env, Event, EventKind, Lane, Lease, Node};
use redismutex_core::protocol::Fault;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

/// How long connecting and greeting may take.
const GREETING_TIMEOUT: Duration = Duration::from_secs(3);

/// A process's clock, sleep and way to the server.
#[derive(Clone)]
pub(crate) struct SimEnv {
    pub(crate) sim: Sim,
    pub(crate) process: usize,
    pub(crate) place: Place,
}

/// Where connections go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// An address, behind which another server may stand after a failover.
    Address,
    /// The server that the Sentinels name.
    Sentinels,
    /// One of several servers that vote.
    Voter(usize),
    /// One of the servers of a cluster.
    Member(usize),
}

impl SimEnv {
    pub(crate) fn judge<T>(&self, observe: impl FnOnce(&mut Judge, &World) -> T) -> T {
        self.sim.judge(observe)
    }

    /// Opens a connection whose requests and attempts do not count as the engine's.
    pub(super) fn dial_without_engine(&self) -> Dial {
        let (lane, channels, inbox) = (Lane::Callers, Vec::new(), Arc::default());
        self.dial(ConnectOptions {
            lane,
            channels,
            inbox,
            takes_messages: false,
            is_repeated: false,
        })
    }

    fn alarm(&self, when: Instant, what: Alarm) -> Set {
        let alarm = self.sim.with(|world| world.set_alarm(self.process, when, what));
        Set { sim: self.sim.clone(), alarm }
    }
}

impl Env for SimEnv {
    type Connection = Link;
    type Dial = Dial;
    type Sleep = Sleep;
    type Watch = Set;

    fn now(&self) -> Instant {
        self.sim.with(|world| world.clock(self.process))
    }

    fn sleep_until(&self, when: Instant) -> Sleep {
        Sleep { env: self.clone(), when, alarm: None }
    }

    fn dial(&self, opening: ConnectOptions) -> Dial {
        let ConnectOptions { lane, channels, inbox, .. } = opening;
        self.sim.judge(|judge, world| judge.connects(world, self.process, &inbox));
        let wire = self.sim.with(|world| {
            let client = Client::new(lane, inbox, world.clock(self.process));
            let server = match self.place {
                Place::Address => world.behind_the_address(),
                Place::Sentinels => world.named_by_sentinels(self.process, lane),
                Place::Voter(number) | Place::Member(number) => number,
            };
            let wire = world.new_wire(self.process, server, client);
            // A connection takes a round trip before it takes anything else.
            let lag = world.latency() * 2;
            world.send_up(wire, Up::Open { channels, loads_scripts: lane == Lane::Callers }, lag);
            wire
        });
        let limit = self.sleep_until(self.now() + GREETING_TIMEOUT);
        Dial { env: self.clone(), wire, limit }
    }

    fn watch(&self, lease: &Arc<Lease>) -> Set {
        let has_timer = !self.sim.with(|world| world.plan.is(Twist::NoTimer));
        let when = if has_timer { lease.deadline() } else { Instant::NEVER };
        self.alarm(when, Alarm::Expire(lease.clone()))
    }

    fn report(&self, event: Event) {
        self.sim.with(|world| {
            let tally = &mut world.tally;
            match event.what {
                EventKind::Acquired { .. } => tally.acquisitions += 1,
                EventKind::Renewed => tally.renewals += 1,
                EventKind::Lost { .. } => {
                    tally.losses += 1;
                }
                _ => {}
            }
            world.note(|_| format!("p{} reports on {}: {:?}", self.process, event.key, event.what));
        });
    }

    fn address(&self) -> String {
        match self.place {
            Place::Voter(number) => format!("server {}", number + 1),
            Place::Member(number) => address_of(number),
            _ => "server".to_owned(),
        }
    }

    fn at(&self, address: &str) -> Self {
        match self.place {
            Place::Member(_) => Self { place: Place::Member(member_at(address)), ..self.clone() },
            _ => self.clone(),
        }
    }
}

/// An alarm that is set; taken back when dropped.
pub(crate) struct Set {
    sim: Sim,
    alarm: u64,
}

impl Drop for Set {
    fn drop(&mut self) {
        self.sim.with(|world| world.take_alarm_back(self.alarm));
    }
}

/// Ends at its instant.
pub(crate) struct Sleep {
    env: SimEnv,
    when: Instant,
    alarm: Option<Set>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.env.now() >= self.when {
            self.alarm = None;
            return Poll::Ready(());
        }
        let waker = cx.waker().clone();
        let Some(set) = &self.alarm else {
            self.alarm = Some(self.env.alarm(self.when, Alarm::Wake(waker)));
            return Poll::Pending;
        };
        let is_set = self.env.sim.with(|world| {
            world.alarm_mut(set.alarm).map(|alarm| *alarm = Alarm::Wake(waker)).is_some()
        });
        // It has rung, and the clock was read a little earlier: again.
        if !is_set {
            let waker = cx.waker().clone();
            self.alarm = Some(self.env.alarm(self.when, Alarm::Wake(waker)));
        }
        Poll::Pending
    }
}

/// An attempt to connect. Dropped before its end, it closes the connection.
pub(crate) struct Dial {
    env: SimEnv,
    wire: usize,
    limit: Sleep,
}

impl Future for Dial {
    type Output = Result<Arc<Link>, Fault>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let (sim, wire) = (self.env.sim.clone(), self.wire);
        let greeted = sim.with(|world| {
            let client = &mut world.wires[wire].client;
            client.dialler = Some(cx.waker().clone());
            client.greeted.take()
        });
        match greeted {
            Some(Ok(server)) => {
                // The engine shares connections by `Arc`; the world stays in one thread all the
                // same.
                #[expect(clippy::arc_with_non_send_sync, reason = "the world is of one thread")]
                Poll::Ready(Ok(Arc::new(Link { sim, wire, server })))
            }
            Some(Err(fault)) => Poll::Ready(Err(fault)),
            None => Pin::new(&mut self.limit).poll(cx).map(|()| {
                sim.with(|world| world.close(wire, "no greeting in time"));
                Err(Fault::not_sent("no greeting in time"))
            }),
        }
    }
}

impl Drop for Dial {
    fn drop(&mut self) {
        self.env.sim.with(|world| {
            if world.wires[self.wire].client.phase == Phase::Greeting {
                world.close(self.wire, "nobody waits for it");
            }
        });
    }
}

/// Waits for a time.
pub(crate) async fn pause(env: &SimEnv, pause: Duration) {
    env.sleep_until(env.now() + pause).await;
}

/// What `future` gives, or `None` if it takes longer.
pub(crate) async fn for_at_most<T>(
    env: &SimEnv,
    longest: Duration,
    future: impl Future<Output = T>,
) -> Option<T> {
    redismutex_core::engine::within(env, env.now() + longest, future).await
}

/// Makes a node leave its server when the Sentinels name another one.
pub(crate) async fn follow(env: SimEnv, node: Weak<Node<SimEnv>>) {
    loop {
        let news = |cx: &mut Context<'_>| {
            env.sim.with(|world| {
                let known = &mut world.processes[env.process].known;
                (known.waker, known.has_follower) = (Some(cx.waker().clone()), true);
                known.news.take().map_or(Poll::Pending, Poll::Ready)
            })
        };
        let finder = poll_fn(news).await;
        let Some(node) = node.upgrade() else {
            return env.sim.with(|world| world.processes[env.process].known.has_follower = false);
        };
        node.replaced("the Sentinels name another primary", finder);
    }
}

//! The engine's `Env` for a process of the simulated world.

use crate::clients::connection::SimConnection;
use crate::clients::dial::Dial;
use crate::judge::Judge;
use crate::mutant::InjectedBug;
use crate::sim::Sim;
use crate::world::addresses::{address_of, member_at};
use crate::world::{TimerAction, World};
use redismutex_core::Instant;
use redismutex_core::engine::{ConnectOptions, Env, Event, EventKind, Lane, Lease, Node};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

/// The clock, timers and connections of one process.
#[derive(Clone)]
pub(crate) struct SimEnv {
    pub(crate) sim: Sim,
    pub(crate) process: usize,
    pub(crate) endpoint: Endpoint,
}

/// The server that a process opens its connections to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// A fixed address, which may lead to another server after a failover.
    Address,
    /// The primary that the Sentinels report.
    Sentinels,
    /// A server of a quorum.
    Voter(usize),
    /// An address of a node of a cluster.
    Member(usize),
    /// A name in a cluster's URL, which is looked up for each connection.
    Name(usize),
    /// A server that a primary has listed as its replica.
    Replica(usize),
}

impl SimEnv {
    pub(crate) fn judge<T>(&self, observe: impl FnOnce(&mut Judge, &World) -> T) -> T {
        self.sim.judge(observe)
    }

    /// Opens a connection for a client other than the engine, so the judge's limits on connection
    /// attempts and requests do not apply.
    pub(super) fn dial_without_engine(&self) -> Dial {
        let (lane, channels, inbox) = (Lane::Callers, Vec::new(), Arc::default());
        self.dial(ConnectOptions {
            lane,
            channels,
            inbox,
            takes_messages: false,
            is_repeated: false,
            dates_promotion: false,
            is_first: false,
            young_for: Duration::ZERO,
            reads_declarations: false,
            gate: redismutex_core::protocol::Gate::Off,
            release_probe: None,
            is_visit: false,
        })
    }

    fn timer(&self, when: Instant, action: TimerAction) -> TimerHandle {
        let timer = self.sim.with(|world| world.set_timer(self.process, when, action));
        TimerHandle { sim: self.sim.clone(), timer }
    }
}

impl Env for SimEnv {
    type Connection = SimConnection;
    type Dial = Dial;
    type Sleep = Sleep;
    type Watch = TimerHandle;

    fn now(&self) -> Instant {
        self.sim.with(|world| world.clock(self.process))
    }

    fn sleep_until(&self, when: Instant) -> Sleep {
        Sleep { env: self.clone(), when, timer: None }
    }

    fn dial(&self, options: ConnectOptions) -> Dial {
        Dial::begin(self, options)
    }

    fn last_reply(dial: &Dial) -> Option<Instant> {
        dial.last_reply()
    }

    fn watch(&self, lease: &Arc<Lease>) -> TimerHandle {
        let has_timer = !self.sim.with(|world| world.plan.has_bug(InjectedBug::NoTimer));
        let when = if has_timer { lease.deadline() } else { Instant::NEVER };
        self.timer(when, TimerAction::Expire(lease.clone()))
    }

    fn report(&self, event: Event) {
        self.sim.with(|world| {
            let tally = &mut world.tally;
            match event.kind {
                EventKind::Acquired { .. } => tally.acquisitions += 1,
                EventKind::Renewed => tally.renewals += 1,
                EventKind::Lost { .. } => tally.losses += 1,
                _ => {}
            }
            world.note(|_| format!("p{} reports on {}: {:?}", self.process, event.key, event.kind));
        });
    }

    fn address(&self) -> String {
        match self.endpoint {
            Endpoint::Voter(number) => format!("server {}", number + 1),
            Endpoint::Member(number) => address_of(number),
            Endpoint::Name(number) => format!("name{number}:6379"),
            _ => "server".to_owned(),
        }
    }

    fn at(&self, address: &str) -> Self {
        match self.endpoint {
            Endpoint::Member(_) | Endpoint::Name(_) => {
                Self { endpoint: Endpoint::Member(member_at(address)), ..self.clone() }
            }
            _ => self.clone(),
        }
    }

    fn replica_at(&self, address: &str) -> Self {
        Self { endpoint: Endpoint::Replica(member_at(address)), ..self.clone() }
    }
}

/// Cancels its timer when dropped.
pub(crate) struct TimerHandle {
    sim: Sim,
    timer: u64,
}

impl Drop for TimerHandle {
    fn drop(&mut self) {
        self.sim.with(|world| drop(world.timers.remove(&self.timer)));
    }
}

pub(crate) struct Sleep {
    env: SimEnv,
    when: Instant,
    timer: Option<TimerHandle>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.env.now() >= self.when {
            self.timer = None;
            return Poll::Ready(());
        }
        let wake = || TimerAction::Wake(cx.waker().clone());
        let is_set = self.timer.as_ref().is_some_and(|set| {
            set.sim.with(|world| world.timers.get_mut(&set.timer).map(|it| *it = wake()).is_some())
        });
        // Set a timer on the first poll, and again if it fired before the clock reached `when`.
        if !is_set {
            self.timer = Some(self.env.timer(self.when, wake()));
        }
        Poll::Pending
    }
}

pub(crate) async fn pause(env: &SimEnv, pause: Duration) {
    env.sleep_until(env.now() + pause).await;
}

/// Returns `None` if `future` takes longer than `longest`.
pub(crate) async fn with_timeout<T>(
    env: &SimEnv,
    longest: Duration,
    future: impl Future<Output = T>,
) -> Option<T> {
    redismutex_core::engine::within(env, env.now() + longest, future).await
}

/// Disconnects a `Node` from its server whenever the Sentinels report a new primary.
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

//! What random runs seldom meet, and what no script shows alone: the engine in one certain order of
//! events.

mod old_primary;

use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::judge::Guard;
use crate::mutant::Mutant;
use crate::plan::{Plan, Weather};
use crate::run::shrink::promise;
use crate::run::{Outcome, play};
use crate::time::{Nanos, SECOND, ms, nanos};
use crate::world::World;
use crate::world::message::Down;
use crate::world::peers::Kept;
use crate::world::server::Refusal;
use redismutex_core::Settings;
use redismutex_core::engine::{HeldLock, Lane, acquire, extend, release};
use redismutex_core::protocol::Script;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// No lease is longer.
const LONGEST: Duration = ms(3_000);

/// What goes wrong with this mistake in a scene, if anything does, and which promise that breaks.
pub(crate) fn wrong_scenes(mutant: Option<&'static Mutant>) -> Vec<(&'static str, String)> {
    let plan = |weather| Plan {
        mutant,
        keys: 1,
        latency: ms(1),
        longest_expiry: LONGEST,
        late_turns: 0.0,
        pollers: 0.0,
        acknowledged_by: 0,
        begins_with_failover: false,
        ..Plan::of(0).under(weather)
    };
    let repeated = play(plan(Weather::Failovers), repeats_release_elsewhere);
    let unknown = play(plan(Weather::Slots), survives_those_who_asked);
    let refused = play(plan(Weather::Slots), refuses_the_first_question);
    let outvoted = play(plan(Weather::Quorum), misses_a_vote);
    let rivals = play(plan(Weather::Quorum), share_the_last_vote);
    let behind_address = Plan { is_behind_address: true, ..plan(Weather::Failovers) };
    // The order of packets matters, and how much faster the server's clock runs.
    let extended = [7, 34, 36].into_iter().map(|seed| Plan { seed, ..behind_address.clone() });
    let extended = extended.map(|plan| play(plan, restores_what_was_extended));
    let extended = extended.max_by_key(|it| it.verdict.is_some()).expect("there are some");
    let wrong = [
        ("a release is repeated, and takes the lock from the next holder", repeated),
        ("nobody knows the history of a server but those that have died", unknown),
        ("a server that is not ready yet is not told of its restart", refused),
        ("a lock of a majority never gets the last vote", outvoted),
        ("waiters that give back a vote wake each other", rivals),
        ("a lock is restored for less than its holder relies on", extended),
    ];
    let broken = |(what, it): (_, Outcome)| Some((what, promise(&it.verdict?).to_owned()));
    wrong.into_iter().chain(old_primary::play_all(&behind_address)).filter_map(broken).collect()
}

impl Worker {
    fn with<T>(&self, what: impl FnOnce(&mut World) -> T) -> T {
        self.env.sim.with(what)
    }

    /// Takes the only lock, if it is free within `block_time`.
    async fn takes(&self, token: &str, block_time: Duration) -> Option<HeldLock<SimEnv>> {
        self.takes_for(LONGEST, token, block_time).await
    }

    async fn takes_for(
        &self,
        expiry: Duration,
        token: &str,
        block_time: Duration,
    ) -> Option<HeldLock<SimEnv>> {
        let settings = Settings { block_time, expiry, ..Settings::default() };
        let (process, token) = (self.env.process, token.into());
        let wait = self
            .env
            .judge(|judge, world| judge.begins_to_wait(world, process, 0, &token, &settings));
        let keys = self.with(|world| world.keys[0].clone());
        let held = acquire(self.servers.clone(), &settings, keys, token).await.ok();
        self.env.judge(|judge, world| {
            judge.ends_to_wait(world, wait, true);
            held.iter().for_each(|it| {
                judge.believes(world, process, 0, Guard::Engine(it.lease().clone()), None)
            });
        });
        held
    }

    async fn releases(&self, held: Option<HeldLock<SimEnv>>) {
        if let Some(held) = held {
            self.env.judge(|judge, world| {
                judge.had(world, self.env.process, &Guard::Engine(held.lease().clone()))
            });
            release(held).await;
        }
    }

    /// Releases the lock, and wants no other one.
    async fn gives_back(&self, held: Option<HeldLock<SimEnv>>) {
        self.releases(held).await;
        self.with(|world| world.finishes_work(self.env.process));
    }
}

impl World {
    /// The primary dies, and a replica takes its place that has heard of nothing lately.
    fn replace_primary(&mut self) {
        let old = self.primary;
        self.end_connections(old);
        self.servers[old].away_until = Nanos::MAX;
        self.promote((old + 1) % self.servers.len());
    }

    fn stop_replication(&mut self) {
        self.servers.iter_mut().for_each(|server| server.follows = None);
    }

    /// Nothing reaches a process over the connections that it has.
    fn lose_replies(&mut self, process: usize) {
        for wire in self.wires_of(process) {
            self.stall(wire, false, true, self.now + 60 * SECOND);
        }
    }

    /// New connections of a process take this long, and its background needs one.
    fn delay_background(&mut self, process: usize, by: Nanos) {
        self.processes[process].offline_until = self.now + by;
        for wire in self.wires_of(process) {
            if self.wires[wire].client.lane == Lane::Background {
                self.end_service(wire);
                self.send_down(wire, Down::Closed);
            }
        }
    }
}

/// Waits for both.
async fn both<A, B>(first: impl Future<Output = A>, second: impl Future<Output = B>) -> (A, B) {
    let (mut first, mut second) = (pin!(first), pin!(second));
    let (mut one, mut other) = (None, None);
    let polled = |cx: &mut Context<'_>| {
        if one.is_none()
            && let Poll::Ready(value) = first.as_mut().poll(cx)
        {
            one = Some(value);
        }
        if other.is_none()
            && let Poll::Ready(value) = second.as_mut().poll(cx)
        {
            other = Some(value);
        }
        match (one.take(), other.take()) {
            (Some(one), Some(other)) => Poll::Ready((one, other)),
            missing => {
                (one, other) = missing;
                Poll::Pending
            }
        }
    };
    poll_fn(polled).await
}

/// The reply to a release is lost with the server, after somebody else has taken the lock. The next
/// server takes the first holder for the last one.
async fn repeats_release_elsewhere([first, second, third]: [Worker; 3]) {
    let held = first.takes("first", ms(1_000)).await;
    pause(&first.env, ms(5_000)).await;
    first.with(|world| {
        world.server_mut().known.extend(Script::ALL);
        world.stop_replication();
        world.lose_replies(first.env.process);
    });
    let next = async {
        let held = second.takes("second", ms(1_000)).await;
        second.with(|world| {
            world.processes[second.env.process].offline_until = world.now + SECOND;
            world.replace_primary();
        });
        held
    };
    let ((), held) = both(first.gives_back(held), next).await;
    let none = third.takes("third", ms(300)).await;
    third.gives_back(none).await;
    second.gives_back(held).await;
}

/// The first process made a cluster's server name its history, and dies. The server restarts
/// without any data, and a new process comes before the holder is back.
async fn survives_those_who_asked([first, second, third]: [Worker; 3]) {
    let held = first.takes("first", ms(1_000)).await;
    first.gives_back(held).await;
    let held = second.takes("second", ms(1_000)).await;
    second.with(|world| {
        world.crash(first.env.process);
        world.processes[second.env.process].offline_until = world.now + 2 * SECOND;
        world.primary = world.owner_of(world.keys[0].slot());
        world.restart_peer(Kept::Nothing);
    });
    let none = third.takes("third", ms(1_000)).await;
    third.gives_back(none).await;
    second.gives_back(held).await;
}

/// A cluster's server restarts without any data, and becomes ready right after the first request of
/// the only process that can tell it so.
async fn refuses_the_first_question([first, second, third]: [Worker; 3]) {
    let held = first.takes("first", ms(1_000)).await;
    second.releases(second.takes("before", ms(0)).await).await;
    pause(&second.env, ms(600)).await;
    let refused_after = second.with(|world| {
        world.processes[first.env.process].offline_until = world.now + 10 * SECOND;
        world.primary = world.owner_of(world.keys[0].slot());
        world.restart_peer(Kept::Nothing);
        world.server_mut().away_until = 0;
        world.server_mut().refuses = Some((Refusal::CLUSTER_DOWN, world.now + SECOND));
        for wire in world.wires_of(second.env.process) {
            world.close(wire, "the server restarted");
        }
        world.tally.scripts
    });
    let become_ready = async {
        while second.with(|world| world.tally.scripts == refused_after) {
            pause(&second.env, Duration::from_micros(10)).await;
        }
        second.with(|world| world.server_mut().refuses = None);
    };
    let (none, ()) = both(second.takes("second", ms(1_000)), become_ready).await;
    second.gives_back(none).await;
    first.gives_back(held).await;
    third.gives_back(None).await;
}

/// One of the servers that vote still has the holder before. Later it is out of reach for longer
/// than a lease.
async fn misses_a_vote([first, second, third]: [Worker; 3]) {
    let last_server = |words: &[&[u8]]| {
        first.with(|world| drop(world.servers[2].machine.command(words)));
    };
    let lock = first.with(|world| world.keys[0].lock.clone());
    last_server(&[b"SET", lock.as_bytes(), b"the holder before"]);
    let held = first.takes("first", ms(1_000)).await;
    pause(&first.env, ms(500)).await;
    last_server(&[b"DEL", lock.as_bytes()]);
    pause(&first.env, LONGEST * 4).await;
    first.with(|world| world.cut_off(2, first.env.process, world.now + nanos(LONGEST * 2)));
    pause(&first.env, LONGEST * 6).await;
    first.gives_back(held).await;
    second.gives_back(None).await;
    third.gives_back(None).await;
}

/// A majority has the lock of another holder. Each try of the waiters gets the last vote, and gives
/// it back.
async fn share_the_last_vote([first, second, third]: [Worker; 3]) {
    first.with(|world| {
        let lock = world.keys[0].lock.as_bytes();
        for server in &world.servers[..2] {
            server.look(world.now);
            drop(server.machine.command(&[b"SET", lock, b"another holder", b"PX", b"3000"]));
        }
    });
    let (one, other) =
        both(first.takes("first", ms(2_000)), second.takes("second", ms(2_000))).await;
    first.gives_back(one).await;
    second.gives_back(other).await;
    third.gives_back(None).await;
}

/// A renewal waits for a connection to the new primary, while the old one still makes the lease
/// longer. Then the holder is cut off.
async fn restores_what_was_extended([first, second, third]: [Worker; 3]) {
    let mut held = first.takes_for(ms(1_000), "first", ms(1_000)).await;
    pause(&first.env, ms(300)).await;
    first.with(|world| {
        world.delay_background(first.env.process, SECOND / 5);
        world.stop_replication();
        world.promote((world.primary + 1) % world.servers.len());
    });
    pause(&first.env, ms(100)).await;
    if let Some(held) = &mut held {
        first.env.judge(|judge, world| judge.extends(world, 0, "first", LONGEST));
        extend(held, LONGEST).await;
    }
    let lock = first.with(|world| world.keys[0].lock.clone());
    let is_restored = || first.with(|world| world.server().machine.peek(lock.as_bytes()).is_some());
    let restored_by = first.with(|world| world.now) + SECOND / 2;
    while !is_restored() && first.with(|world| world.now) < restored_by {
        pause(&first.env, Duration::from_micros(10)).await;
    }
    first.with(|world| {
        for wire in world.wires_of(first.env.process) {
            world.lose_all(wire);
        }
        world.processes[first.env.process].offline_until = world.now + 10 * SECOND;
    });
    let next = second.takes("second", ms(5_000)).await;
    second.gives_back(next).await;
    first.gives_back(held).await;
    third.gives_back(None).await;
}

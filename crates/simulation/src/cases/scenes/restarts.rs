//! Scenes in which a single server restarts, and its clients have the default settings.
//!
//! The judge excuses no holder here, so each scene shows a rule that protects one.

use super::quiet_plan;
use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::judge::{Guard, NO_NEEDLESS_PAUSE, TimedState};
use crate::mutant::Mutant;
use crate::plan::{FaultMix, Fleet, Plan};
use crate::run::{Outcome, play};
use crate::time::{Nanos, SECOND, ms};
use crate::world::World;
use crate::world::message::Call;
use crate::world::restarts::SurvivingData::{All, Nothing, OldData};
use redismutex_core::engine::{HeldLock, HoldMode, acquire, leak};
use redismutex_core::protocol::failover::{ERA, EraScope, ReplicaConfirmation, check_era};
use redismutex_core::{Settings, Wait};
use std::cell::RefCell;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

pub(crate) const LEASE: Duration = ms(30_000);
/// A rival waits this long, which is within the pause.
const RIVAL_WAITS: Duration = ms(10_000);
/// Longer than any scene.
pub(super) const FROZEN: Nanos = 40 * SECOND;
/// The index of the key that holder and rival want, and of another one.
pub(crate) const KEY: usize = 0;
pub(crate) const OTHER: usize = 1;

pub(super) fn plan(mutant: Option<&'static Mutant>) -> Plan {
    Plan {
        keys: 2,
        longest_expiry: LEASE,
        excuses_nothing: true,
        fleet: Fleet { has_defaults: true, ..Fleet::default() },
        ..quiet_plan(FaultMix::Restarts, mutant)
    }
}

/// Runs each scene, and returns a description of the bug that it looks for, and its outcome.
pub(super) fn play_all(mutant: Option<&'static Mutant>) -> Vec<(&'static str, Outcome)> {
    let plan = || plan(mutant);
    let strict = |process| {
        let fleet = Fleet { strict_process: Some(process), ..plan().fleet };
        Plan { fleet, ..plan() }
    };
    let frozen = |plan, fault| play(plan, |it| holder_is_frozen(it, fault));
    vec![
        ("an emptied server grants early", frozen(plan(), |it| it.restart_alone(Nothing))),
        ("a server with old data grants early", frozen(plan(), |it| it.restart_alone(OldData))),
        ("a former replica grants early", frozen(plan(), restart_as_former_replica)),
        ("a server that vanished grants early", frozen(plan(), vanish)),
        ("a server that ran beside the old one grants early", frozen(plan(), roll_over)),
        ("longest_lease grants early", frozen(strict(1), |it| it.restart_alone(OldData))),
        ("a new client misses a recorded pause", play(plan(), new_client_comes_in_a_pause)),
        ("a pause fails the default wait", play(plan(), |it| crowd_waits(it, ms(4_000)))),
        ("a waiter loses its place in the pause", play(plan(), |it| crowd_waits(it, ms(2_500)))),
        ("a pause adds to a block time", play(plan(), waits_in_a_pause)),
        ("a strict client skips its check", play(strict(2), strict_client_comes_late)),
        ("a flush revives a pause that is over", play(plan(), flushes_after_the_pause)),
    ]
}

impl Worker {
    /// Takes a lock as Python's `Lock` with a `timeout` does, outside a block.
    pub(crate) async fn takes(
        &self,
        key: usize,
        expiry: Duration,
        wait: Duration,
    ) -> Option<HeldLock<SimEnv>> {
        let settings = Settings { wait: Wait::at_most(wait), expiry, ..Settings::default() };
        self.takes_with(key, settings).await
    }

    async fn takes_with(&self, key: usize, settings: Settings) -> Option<HeldLock<SimEnv>> {
        let settings = Settings { renew: false, ..settings };
        let (env, token) = (&self.env, self.with(|world| world.new_token("s")).into());
        let number = env
            .judge(|judge, world| judge.on_wait_start(world, env.process, key, &token, &settings));
        let keys = self.with(|world| world.keys[key].clone());
        let held = acquire(self.servers.clone(), &settings, keys, token.clone()).await;
        env.judge(|judge, world| judge.on_wait_end(world, number, true));
        let mut held = held.ok()?;
        held.set_mode(HoldMode::Bare);
        env.begin_hold(key, Guard::Engine(held.lease().clone()), None);
        // The judge would forbid the extensions of some scenes.
        env.judge(|judge, world| judge.on_timed(world, &token, TimedState::InBlock));
        Some(held)
    }

    async fn holds(&self) -> Option<HeldLock<SimEnv>> {
        self.takes(KEY, LEASE, Duration::ZERO).await
    }

    /// Tries the other key, and reports a needless pause if that fails.
    pub(super) async fn must_get_a_free_lock(&self) {
        let held = self.takes(OTHER, LEASE, Duration::ZERO).await;
        if held.is_none() {
            let text = "a try got no free lock";
            self.env.judge(|judge, world| judge.report(world, NO_NEEDLESS_PAUSE, text));
        }
        self.releases(held).await;
    }

    /// Waits for the holder's lock. The judge notices if it gets it.
    async fn rivals(&self) {
        self.releases(self.takes(KEY, LEASE, RIVAL_WAITS).await).await;
    }

    async fn sleeps(&self, seconds: u64) {
        pause(&self.env, Duration::from_secs(seconds)).await;
    }
}

/// Lets the leases expire, and ends the workers.
pub(crate) async fn finish(workers: &[Worker; 3], held: Option<HeldLock<SimEnv>>) {
    if let Some(held) = held {
        let (env, token) = (&workers[0].env, held.lease().token.clone());
        env.begin_release(&Guard::Engine(held.lease().clone()));
        env.judge(|judge, world| judge.on_timed(world, &token, TimedState::Ended));
        env.ends_attempt(KEY, &token, true);
        leak(held);
    }
    for worker in workers {
        worker.finishes(None).await;
    }
}

/// The rival gets to know the server, which saves that grant but not the holder's.
async fn begin([holder, rival, _]: &[Worker; 3]) -> Option<HeldLock<SimEnv>> {
    rival.must_get_a_free_lock().await;
    let file = holder.with(|world| world.snapshot());
    let held = holder.holds().await;
    holder.with(|world| world.server_mut().disk = Some(file));
    held
}

fn restart_as_former_replica(world: &mut World) {
    world.restart_alone(OldData);
    world.server().machine.change_replication(|it| it.received = Some(1));
}

/// The server starts again, and no client is told.
fn vanish(world: &mut World) {
    for wire in 0..world.wires.len() {
        world.lose_all(wire);
        world.close_at_server(wire);
    }
    world.restart_with(OldData);
}

/// The address passes to an empty server that has run beside the old one for longer than a lease.
fn roll_over(world: &mut World) {
    world.restart_alone(Nothing);
    world.server().set_started_long_ago();
}

async fn holder_is_frozen(workers: [Worker; 3], fault: fn(&mut World)) {
    let ([holder, rival, _], held) = (&workers, begin(&workers).await);
    holder.with(|world| {
        world.pause_for(holder.env.process, FROZEN);
        fault(world);
    });
    rival.sleeps(4).await;
    rival.rivals().await;
    finish(&workers, held).await;
}

/// The server is too old for any wait, so only the record can tell the new client of the pause.
async fn new_client_comes_in_a_pause(workers: [Worker; 3]) {
    let ([holder, rival, newcomer], held) = (&workers, begin(&workers).await);
    holder.with(|world| {
        world.pause_for(holder.env.process, FROZEN);
        roll_over(world);
    });
    rival.sleeps(1).await;
    rival.releases(rival.takes(OTHER, LEASE, ms(1_000)).await).await;
    newcomer.rivals().await;
    finish(&workers, held).await;
}

/// Twenty calls of two processes come in the pause with the default wait, and each holds the lock
/// for 0.1 s.
async fn crowd_waits(workers: [Worker; 3], block_time: Duration) {
    const CALLS: usize = 20;
    let (clients, order) = (&workers[..2], RefCell::new(Vec::new()));
    // The first process has waited before, and so is subscribed.
    let held = clients[1].holds().await;
    drop(clients[0].takes(KEY, LEASE, ms(100)).await);
    clients[1].releases(held).await;
    clients[0].sleeps(1).await;
    clients[0].with(|world| world.restart_alone(All));
    clients[0].sleeps(1).await;
    let call = async |number: usize| {
        let client = &clients[number % 2];
        pause(&client.env, ms(30) * number as u32).await;
        let settings = Settings {
            wait: Wait { block_time, ..Wait::default() },
            expiry: LEASE,
            ..Settings::default()
        };
        let Some(held) = client.takes_with(KEY, settings).await else { return };
        order.borrow_mut().push(number);
        pause(&client.env, ms(100)).await;
        client.releases(Some(held)).await;
    };
    let mut calls: Vec<_> = (0..CALLS).map(|number| Box::pin(call(number))).collect();
    poll_fn(|cx| {
        calls.retain_mut(|call| call.as_mut().poll(cx).is_pending());
        if calls.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    let order = order.take();
    if !order.iter().copied().eq(0..CALLS) {
        let text = format!("the calls got the lock as {order:?}");
        clients[0].env.judge(|judge, world| judge.report(world, "P11 (first come)", &text));
    }
    finish(&workers, None).await;
}

async fn waits_in_a_pause(workers: [Worker; 3]) {
    let ([holder, rival, _], held) = (&workers, begin(&workers).await);
    holder.with(|world| world.restart_alone(OldData));
    rival.sleeps(1).await;
    let began = rival.with(|world| world.now);
    rival.releases(rival.takes(OTHER, LEASE, ms(6_000)).await).await;
    if rival.with(|world| world.now) > began + 7 * SECOND {
        let text = "a wait outlasted its block time";
        rival.env.judge(|judge, world| judge.report(world, "P5 (every wait ends)", text));
    }
    finish(&workers, held).await;
}

/// The recorded pause is over, but that of a new client with `longest_lease` is not. The server is
/// too old for any wait, and its backlog keeps that age from dating the pause.
async fn strict_client_comes_late(workers: [Worker; 3]) {
    let ([holder, _, strict], held) = (&workers, begin(&workers).await);
    holder.with(|world| {
        world.pause_for(holder.env.process, FROZEN);
        world.restart_alone(OldData);
        world.server().set_started_long_ago();
        world.server().machine.change_replication(|it| it.has_backlog = true);
    });
    strict.sleeps(1).await;
    strict.with(|world| {
        let (now, server) = (world.now, world.server_mut());
        let (confirmed, scope) = (ReplicaConfirmation::NotNeeded, EraScope::Server);
        server.begin_request(now);
        drop(server.run(&Call::Command(check_era(ERA, ms(3_000), "another", confirmed, scope))));
    });
    strict.sleeps(6).await;
    strict.rivals().await;
    finish(&workers, held).await;
}

/// The client has met the pause, and asks again only when that is over.
async fn flushes_after_the_pause(workers: [Worker; 3]) {
    let [_, client, _] = &workers;
    client.must_get_a_free_lock().await;
    client.with(|world| world.restart_alone(All));
    client.sleeps(1).await;
    client.releases(client.holds().await).await;
    client.sleeps(40).await;
    client.with(|world| world.server().machine.lose_data());
    client.must_get_a_free_lock().await;
    finish(&workers, None).await;
}

//! Scenes at a server that has just started or failed back.

use super::restarts::{self, FROZEN, KEY, LEASE, OTHER, finish};
use super::{both, quiet_plan};
use crate::clients::env::pause;
use crate::clients::worker::Worker;
use crate::judge::NO_NEEDLESS_PAUSE;
use crate::mutant::Mutant;
use crate::plan::{FaultMix, Fleet, Plan};
use crate::run::{Outcome, play};
use crate::time::{MILLISECOND, Nanos, SECOND, ms, nanos};
use crate::world::World;
use crate::world::restarts::SurvivingData::{All, Nothing, OldData};
use crate::world::restarts::{Downtime, SurvivingData};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// After this time, a server is old for every client.
const AGEING: Duration = ms(70_000);
/// The lease of a call that asks for more than its mutex's `expiry`.
const LONG_LEASE: Duration = ms(38_000);
/// For how long a server is young for a call with `LEASE`.
const YOUTH: Duration = ms(31_000);
/// An outage that a try outlasts.
const MOMENT: Nanos = 200 * MILLISECOND;
/// The process of the second worker.
const RIVAL: usize = 1;
const NO_DOWNTIME: Downtime = Downtime { outage: 0, loading: 0 };

/// Runs each scene, and returns a description of the bug that it looks for, and its outcome.
pub(super) fn play_all(mutant: Option<&'static Mutant>) -> Vec<(&'static str, Outcome)> {
    let plan = |fleet| Plan { fleet, has_fixed_latency: true, ..restarts::plan(mutant) };
    let declared = Fleet::default();
    let defaults = Fleet { has_defaults: true, ..declared };
    let always = Fleet { always_pauses: true, ..declared };
    let mixed = Fleet { has_defaults: true, strict_process: Some(RIVAL), ..always };
    let local = Plan { has_local_servers: true, ..plan(defaults) };
    let starts = |plan, outage, youth| play(plan, |it| starts_with_its_server(it, outage, youth));
    let comes = |plan, kept, lease| play(plan, |it| new_client_comes(it, kept, lease));
    vec![
        ("a try fails or lingers at a first start", starts(plan(defaults), MOMENT, YOUTH)),
        ("a try fails or lingers at a local start", starts(local.clone(), 0, ms(3_000))),
        ("a try fails or lingers at a late local start", starts(local.clone(), MOMENT, YOUTH)),
        (
            "a local server that was down grants early",
            play(local.clone(), new_client_finds_it_down),
        ),
        ("a young server grants", comes(plan(defaults), Nothing, LEASE)),
        ("a young server grants a longer lease early", comes(plan(defaults), Nothing, LONG_LEASE)),
        ("a local server with old data grants early", comes(local, OldData, LEASE)),
        ("a long wait ignores a limit", play(plan(defaults), keeps_its_limit)),
        ("a restored lock is handed on late", play(plan(always), hands_on_a_restored_lock)),
        ("a late client misses a longer pause", play(plan(mixed), returns_after_the_wait)),
        ("a late reply hides a failback", play(plan(declared), reads_a_reply_after_a_failback)),
    ]
}

/// Shows the need of `Condition::HolderReturns`.
pub(super) fn play_frozen_local_holder() -> Outcome {
    let plan = Plan { has_local_servers: true, ..restarts::plan(None) };
    play(plan, |it| new_client_comes(it, Nothing, LEASE))
}

/// As [`play_all`], but with Sentinel.
pub(super) fn play_failovers(mutant: Option<&'static Mutant>) -> [(&'static str, Outcome); 3] {
    let plan = Plan {
        keys: 2,
        longest_expiry: LEASE,
        has_fixed_latency: true,
        ..quiet_plan(FaultMix::Failovers, mutant)
    };
    let young = Plan { starts_young: true, ..plan.clone() };
    let defaults =
        Plan { fleet: Fleet { has_defaults: true, ..Fleet::default() }, ..young.clone() };
    [
        ("a planned failover escapes the wait", play(plan, fails_over_in_the_wait)),
        ("a rolling restart repeats the first wait", play(young, rolls_long_after_the_wait)),
        ("a successor's own wait counts as needless", play(defaults, waits_at_a_young_successor)),
    ]
}

impl World {
    fn restart_after_outage(&mut self, kept: SurvivingData, outage: Nanos) {
        self.close_connections(self.primary);
        self.restart_in_place(kept, Downtime { outage, loading: 0 });
    }
}

impl Worker {
    /// Waits for a lock, and reports a needless pause if that fails.
    async fn must_get_within(&self, wait: Duration) {
        let held = self.takes(KEY, LEASE, wait).await;
        if held.is_none() {
            let text = format!("a free lock was refused for {wait:?}");
            self.env.judge(|judge, world| judge.report(world, NO_NEEDLESS_PAUSE, &text));
        }
        self.releases(held).await;
    }
}

/// A client tries a lock at a new server, which is still down for `outage`.
async fn starts_with_its_server(workers: [Worker; 3], outage: Nanos, youth: Duration) {
    let client = &workers[0];
    client.with(|world| world.restart_after_outage(Nothing, outage));
    client.must_get_a_free_lock().await;
    // The client needs up to a second to reconnect, and the uptime is in whole seconds.
    if client.with(|world| world.now) > nanos(youth) + 2 * SECOND {
        let text = format!("a try took longer than {youth:?}");
        client.env.judge(|judge, world| judge.report(world, NO_NEEDLESS_PAUSE, &text));
    }
    finish(&workers, None).await;
}

/// A restart loses the lock of a frozen holder, and a new client wants it for the same `lease`.
async fn new_client_comes(workers: [Worker; 3], kept: SurvivingData, lease: Duration) {
    let [holder, new, _] = &workers;
    holder.must_get_a_free_lock().await;
    let file = holder.with(|world| world.snapshot());
    let held = holder.takes(KEY, lease, Duration::ZERO).await;
    holder.with(|world| {
        world.server_mut().disk = Some(file);
        world.pause_for(holder.env.process, FROZEN);
        world.restart_after_outage(kept, 0);
    });
    new.releases(new.takes(KEY, lease, Duration::ZERO).await).await;
    finish(&workers, held).await;
}

/// An empty restart loses the lock of a frozen holder, and a new client comes during the outage.
async fn new_client_finds_it_down(workers: [Worker; 3]) {
    let [holder, new, _] = &workers;
    let held = holder.takes(KEY, LEASE, Duration::ZERO).await;
    holder.with(|world| {
        world.pause_for(holder.env.process, FROZEN);
        world.restart_after_outage(Nothing, SECOND);
    });
    new.releases(new.takes(KEY, LEASE, ms(5_000)).await).await;
    finish(&workers, held).await;
}

/// A new client comes just after a clean restart, with a long lease and short limits.
async fn keeps_its_limit(workers: [Worker; 3]) {
    let [old, new, _] = &workers;
    old.must_get_a_free_lock().await;
    old.with(|world| world.restart_after_outage(All, 0));
    for limit in [Duration::ZERO, ms(2_000)] {
        let began = new.with(|world| world.now);
        new.releases(new.takes(KEY, LEASE, limit).await).await;
        if new.with(|world| world.now) > began + nanos(limit) + SECOND {
            let text = format!("a call has outlasted its limit of {limit:?}");
            new.env.judge(|judge, world| judge.report(world, "P5 (every wait ends)", &text));
        }
    }
    new.must_get_within(YOUTH).await;
    finish(&workers, None).await;
}

/// A primary restarts empty under a frozen holder. While a new client waits there, a replica that
/// has run for long takes over, and loses no write.
async fn fails_over_in_the_wait(workers: [Worker; 3]) {
    let [holder, new, _] = &workers;
    let held = holder.takes(KEY, LEASE, Duration::ZERO).await;
    holder.with(|world| {
        world.pause_for(holder.env.process, FROZEN);
        world.close_connections(world.primary);
        world.restart_after(NO_DOWNTIME);
        world.begin_without_data();
    });
    let fails_over = async {
        pause(&new.env, ms(6_000)).await;
        new.with(|world| world.switch_over(1));
    };
    let (taken, ()) = both(new.takes(KEY, LEASE, ms(5_000)), fails_over).await;
    new.releases(taken).await;
    finish(&workers, held).await;
}

/// Minutes after a service's first start, a replica that has just restarted takes over.
async fn rolls_long_after_the_wait(workers: [Worker; 3]) {
    let [old, new, _] = &workers;
    old.must_get_a_free_lock().await;
    pause(&old.env, AGEING * 2).await;
    old.with(|world| {
        world.servers[1].set_started(world.now);
        world.switch_over(1);
    });
    pause(&old.env, ms(1_000)).await;
    let began = new.with(|world| world.now);
    new.must_get_within(ms(2_000)).await;
    if new.with(|world| world.now) > began + 2 * SECOND {
        let text = "a client has waited at a successor that has lost nothing";
        new.env.judge(|judge, world| judge.report(world, NO_NEEDLESS_PAUSE, text));
    }
    finish(&workers, None).await;
}

/// A planned failover comes during the first wait of a service. The successor is young too, and a
/// client with a longer lease records a wait there that outlasts the one of the former primary.
async fn waits_at_a_young_successor(workers: [Worker; 3]) {
    let [first, long, late] = &workers;
    let lengthens_the_wait = async {
        pause(&long.env, ms(3_000)).await;
        long.with(|world| world.switch_over(1));
        pause(&long.env, ms(3_000)).await;
        long.releases(long.takes(KEY, LONG_LEASE, Duration::ZERO).await).await;
    };
    let comes_between_both_ends = async {
        pause(&late.env, LEASE + ms(4_000)).await;
        late.must_get_within(ms(1_000)).await;
    };
    both(first.must_get_a_free_lock(), both(lengthens_the_wait, comes_between_both_ends)).await;
    finish(&workers, None).await;
}

/// A new client waits at an emptied server. Then the holder returns, restores its lock and releases
/// it, long before the server is old.
async fn hands_on_a_restored_lock(workers: [Worker; 3]) {
    let [holder, rival, _] = &workers;
    let held = holder.acquires_for(LEASE, "holder", LEASE).await;
    holder.with(|world| {
        world.restart_after_outage(Nothing, 0);
        world.pause_for(holder.env.process, 2 * SECOND);
    });
    let releases = async {
        pause(&rival.env, ms(5_000)).await;
        holder.releases(held).await;
    };
    both(rival.must_get_within(ms(7_000)), releases).await;
    finish(&workers, None).await;
}

/// A new client tries at an emptied server, before the holder of another key records a pause that
/// outlasts the client's `longest_lease`. It tries again when it takes the server for old.
async fn returns_after_the_wait(workers: [Worker; 3]) {
    let [frozen, rival, returning] = &workers;
    let held = frozen.takes(KEY, LEASE * 2, LEASE).await;
    let other = returning.takes(OTHER, LEASE * 2, LEASE).await;
    frozen.with(|world| {
        world.restart_after_outage(Nothing, 0);
        world.pause_for(frozen.env.process, FROZEN);
        world.pause_for(returning.env.process, 2 * SECOND);
    });
    for _ in 0..2 {
        rival.releases(rival.takes(KEY, LEASE, Duration::ZERO).await).await;
        pause(&rival.env, LEASE + ms(5_000)).await;
    }
    returning.releases(other).await;
    finish(&workers, held).await;
}

/// The rival has asked whether an old restart still causes a pause, but its task is not polled. It
/// reads the answer only after another connection has shown a failback, which has lost a grant.
async fn reads_a_reply_after_a_failback(workers: [Worker; 3]) {
    let [holder, rival, _] = &workers;
    rival.releases(rival.takes(OTHER, LEASE, LEASE).await).await;
    rival.with(|world| world.restart_after_outage(All, 0));
    pause(&holder.env, AGEING).await;
    drop(rival.servers.connect().await);

    let mut acquire = pin!(rival.takes(KEY, LEASE, ms(5_000)));
    let is_sent = poll_fn(|cx| Poll::Ready(acquire.as_mut().poll(cx).is_pending())).await;
    assert!(is_sent);
    pause(&holder.env, ms(20)).await;
    let file = holder.with(|world| world.snapshot());
    let held = holder.takes(KEY, LEASE, Duration::ZERO).await;
    assert!(held.is_some(), "the rival has sent only its check");
    holder.with(|world| {
        world.server_mut().disk = Some(file);
        world.fail_back(NO_DOWNTIME);
        world.pause_for(holder.env.process, 10 * SECOND);
    });
    pause(&rival.env, ms(20)).await;
    drop(rival.servers.connect().await);
    rival.releases(acquire.await).await;
    finish(&workers, held).await;
}

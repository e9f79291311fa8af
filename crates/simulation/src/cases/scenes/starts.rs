//! Scenes at a single server that has just started or failed back, for the rules that no cell of
//! the table of arrivals can show.

use super::both;
use super::short_pauses::{self, KEY, LEASE, OTHER, finish};
use crate::clients::env::pause;
use crate::clients::worker::Worker;
use crate::judge::NO_NEEDLESS_PAUSE;
use crate::mutant::Mutant;
use crate::plan::{Fleet, Plan};
use crate::run::{Outcome, play};
use crate::time::{MILLISECOND, Nanos, SECOND, ms};
use crate::world::World;
use crate::world::restarts::{Downtime, SurvivingData};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// After this time, a server is old for every client.
const AGEING: Duration = ms(70_000);
/// The process of the second worker.
const RIVAL: usize = 1;
const NO_DOWNTIME: Downtime = Downtime { outage: 0, loading: 0 };

/// Runs each scene, and returns a description of the bug that it looks for, and its outcome.
pub(super) fn play_all(mutant: Option<&'static Mutant>) -> Vec<(&'static str, Outcome)> {
    let plan = |fleet| Plan { fleet, has_fixed_latency: true, ..short_pauses::plan(mutant) };
    let declared = Fleet::default();
    let defaults = Fleet { has_defaults: true, ..declared };
    let always = Fleet { always_pauses: true, ..declared };
    let mixed = Fleet { has_defaults: true, strict_process: Some(RIVAL), ..always };
    vec![
        ("a first start causes a full pause", play(plan(defaults), starts_with_its_server)),
        ("a restored lock is handed on late", play(plan(always), hands_on_a_restored_lock)),
        ("a late client misses a longer pause", play(plan(mixed), returns_after_the_wait)),
        ("a late reply hides a failback", play(plan(declared), reads_a_reply_after_a_failback)),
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

/// A client with the default settings finds its new server down for a moment.
async fn starts_with_its_server(workers: [Worker; 3]) {
    let client = &workers[0];
    client.with(|world| world.restart_after_outage(SurvivingData::Nothing, 200 * MILLISECOND));
    client.must_get_within(ms(6_000)).await;
    finish(&workers, None).await;
}

/// A new client waits at an emptied server. Then the holder returns, restores its lock and releases
/// it, long before the server is old.
async fn hands_on_a_restored_lock(workers: [Worker; 3]) {
    let [holder, rival, _] = &workers;
    pause(&holder.env, AGEING).await;
    let held = holder.acquires_for(LEASE, "holder", LEASE).await;
    holder.with(|world| {
        world.restart_after_outage(SurvivingData::Nothing, 0);
        world.pause_for(holder.env.process, 2 * SECOND);
    });
    let releases = async {
        pause(&rival.env, ms(5_000)).await;
        holder.releases(held).await;
    };
    both(rival.must_get_within(ms(7_000)), releases).await;
    finish(&workers, None).await;
}

/// A new client tries at an emptied server, before a holder records a pause that outlasts the
/// client's `longest_lease`. It tries again when it takes the server for old.
async fn returns_after_the_wait(workers: [Worker; 3]) {
    let [holder, rival, _] = &workers;
    pause(&holder.env, AGEING).await;
    let held = holder.takes(KEY, LEASE * 2, LEASE).await;
    holder.with(|world| {
        world.restart_after_outage(SurvivingData::Nothing, 0);
        world.pause_for(holder.env.process, 2 * SECOND);
    });
    for _ in 0..2 {
        rival.releases(rival.takes(KEY, LEASE, Duration::ZERO).await).await;
        pause(&rival.env, LEASE + ms(5_000)).await;
    }
    finish(&workers, held).await;
}

/// The rival has asked whether an old restart still causes a pause, but its task is not polled. It
/// reads the answer only after another connection has shown a failback, which has lost a grant.
async fn reads_a_reply_after_a_failback(workers: [Worker; 3]) {
    let [holder, rival, _] = &workers;
    pause(&holder.env, AGEING).await;
    rival.releases(rival.takes(OTHER, LEASE, LEASE).await).await;
    rival.with(|world| world.restart_after_outage(SurvivingData::All, 0));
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

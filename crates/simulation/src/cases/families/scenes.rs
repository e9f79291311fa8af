//! One scene for each rule by which a key opens early, or stays closed.

use super::{AGEING, LONG, SHORT, Topology, plan};
use crate::cases::scenes::both;
use crate::cases::scenes::restarts::{KEY, OTHER, finish};
use crate::clients::worker::Worker;
use crate::judge::NO_NEEDLESS_PAUSE;
use crate::mutant::Mutant;
use crate::plan::{Fleet, Plan};
use crate::run::{Outcome, play};
use crate::time::{Nanos, SECOND, ms, nanos};
use crate::world::restarts::Downtime;
use crate::world::splits::Split;
use crate::world::{Event, World};
use redismutex_core::engine::{ExtendOutcome, extend};
use redismutex_core::protocol::{Batch, Command, Gate, Request, Script};
use redismutex_core::{Settings, Wait};
use redismutex_testkit::SimulatedServer;
use std::time::Duration;

const MINUTE: Duration = ms(60_000);
/// A key of a third family.
const THIRD: usize = 2;

/// Runs each scene, and returns a description of the bug that it looks for, and its outcome.
pub fn play_families(mutant: Option<&'static Mutant>) -> Vec<(&'static str, Outcome)> {
    use Topology::{Cluster, OneAddress, Sentinel, Single};
    let at = |topology| plan(topology, mutant);
    let with = |topology, change: fn(Fleet) -> Fleet| Plan {
        fleet: change(at(topology).fleet),
        ..at(topology)
    };
    let strict_holder = with(Single, |it| Fleet { strict_process: Some(0), ..it });
    let old_holder = with(Sentinel, |it| Fleet { has_released_scripts: true, ..it });
    let opens =
        |topology, seconds| play(at(topology), move |it| opens_beside_a_long_lock(it, seconds));
    let first_lease = |fault| play(at(Sentinel), move |it| first_long_lease_meets(it, fault));
    vec![
        ("a restart closes a key for another family's lease", opens(Single, 7)),
        ("so does a promotion by Sentinel", opens(Sentinel, 17)),
        ("so does a promotion behind one address", opens(OneAddress, 17)),
        ("a cluster opens a key early", play(at(Cluster), cluster_keeps_its_pause)),
        (
            "a key opens within its family's bound",
            play(at(Single), |it| holder_has_gone(it, LONG, SHORT)),
        ),
        ("it does with Sentinel", play(at(Sentinel), |it| holder_has_gone(it, LONG, SHORT))),
        (
            "a key opens within an undeclared lease",
            play(at(Sentinel), |it| holder_has_gone(it, SHORT, ms(2_000))),
        ),
        (
            "it does at a single server",
            play(at(Single), |it| holder_has_gone(it, SHORT, ms(2_000))),
        ),
        (
            "an equal lease of the last release is cut",
            play(old_holder, |it| holder_has_gone(it, LONG, LONG)),
        ),
        (
            "a new client begins no pause for declared leases",
            play(at(Single), only_a_new_client_comes),
        ),
        ("a new hash opens keys", play(at(Single), restarts_empty)),
        ("it does with Sentinel", play(at(Sentinel), restarts_empty)),
        ("a living holder's lost raise stays lost", play(at(Single), leaked_guard_returns)),
        ("a raise counts in a partition", first_lease(partition)),
        ("a raise counts after a plain failover", first_lease(plain_failover)),
        ("a handed lease counts before its raise", play(at(Sentinel), first_long_lease_is_handed)),
        ("a missing replica fails a first long lease", play(at(Sentinel), replica_is_missing)),
        ("a former primary grants into an open key", play(at(Sentinel), former_primary_goes_on)),
        ("a batch takes a closed key", play(at(Single), batch_has_a_closed_key)),
        ("a restore undoes a forced release", play(at(Single), is_forced_out_of_an_open_key)),
        (
            "a rival starts after a slow failover",
            play(at(Sentinel), |it| block_works_through(it, fails_over_slowly)),
        ),
        (
            "a rival starts after a long load",
            play(at(Single), |it| block_works_through(it, loads_for_long)),
        ),
        ("a strict holder's pause is shortened", play(strict_holder, strict_holder_has_gone)),
    ]
}

impl Worker {
    fn insists(&self, holds: bool, otherwise: &str) {
        if !holds {
            self.env.judge(|judge, world| judge.report(world, NO_NEEDLESS_PAUSE, otherwise));
        }
    }

    /// Checks that the lock of `key` is granted `seconds` after `since`, and not a second later.
    async fn gets_after(&self, key: usize, since: Nanos, seconds: u64) {
        let waited = self.passes(key, SHORT).await - since;
        let expected = seconds * SECOND..(seconds + 2) * SECOND;
        self.insists(expected.contains(&waited), &format!("a key opened after {waited} ns"));
    }

    fn saves(&self) -> SimulatedServer {
        self.with(|world| world.snapshot())
    }

    /// Declares a minute for the family of `OTHER`, and lets the hash age.
    async fn has_declared_a_minute(&self) {
        self.passes(OTHER, MINUTE).await;
        self.rests(AGEING).await;
    }
}

async fn opens_beside_a_long_lock(workers: [Worker; 3], seconds: u64) {
    let [first, second, neighbour] = &workers;
    let long = neighbour.guards(OTHER, MINUTE, SHORT).await;
    first.passes(KEY, SHORT).await;
    neighbour.rests(AGEING).await;
    let since = first.now();
    first.with(|world| world.fall_back_to(world.snapshot()));
    neighbour.rests(ms(1_000)).await;
    both(first.gets_after(KEY, since, seconds), second.gets_after(KEY, since, seconds)).await;
    let is_kept = long.as_ref().is_some_and(|it| it.lease().loss().is_none());
    neighbour.insists(is_kept, "the long lock is lost");
    neighbour.releases(long).await;
    finish(&workers, None).await;
}

async fn cluster_keeps_its_pause(workers: [Worker; 3]) {
    let [client, ..] = &workers;
    client.passes(KEY, SHORT).await;
    client.rests(AGEING).await;
    let since = client.now();
    client.with(|world| {
        world.primary = world.owner_of(world.keys[KEY].slot());
        world.fall_back_to(world.snapshot());
    });
    client.gets_after(KEY, since, 59).await;
    finish(&workers, None).await;
}

/// The server keeps the holder's raise, and loses its lock. The rival has used the server before.
async fn holder_has_gone(workers: [Worker; 3], held_for: Duration, rival_lease: Duration) {
    let [holder, rival, director] = &workers;
    holder.passes(KEY, held_for).await;
    rival.passes(THIRD, ms(8_000)).await;
    director.rests(AGEING).await;
    let file = holder.saves();
    holder.leaks(KEY, held_for).await;
    holder.goes();
    holder.with(|world| world.fall_back_to(file));
    rival.passes(KEY, rival_lease).await;
    finish(&workers, None).await;
}

/// No client sees the server's first restart, so it has no era record either.
async fn only_a_new_client_comes(workers: [Worker; 3]) {
    let [holder, rival, director] = &workers;
    holder.passes(KEY, LONG).await;
    director.rests(AGEING).await;
    let file = holder.saves();
    holder.leaks(KEY, LONG).await;
    holder.goes();
    holder.with(|world| world.fall_back_to(file));
    director.rests(ms(1_000)).await;
    rival.passes(KEY, SHORT).await;
    finish(&workers, None).await;
}

/// Only a living holder of another family, or the pause of Sentinel, covers the lost lease.
async fn restarts_empty(workers: [Worker; 3]) {
    let [holder, rival, neighbour] = &workers;
    let long = neighbour.guards(OTHER, LONG, SHORT).await;
    rival.passes(KEY, SHORT).await;
    neighbour.rests(AGEING).await;
    holder.leaks(KEY, LONG).await;
    holder.goes();
    holder.with(World::restart_empty);
    rival.passes(KEY, SHORT).await;
    neighbour.releases(long).await;
    finish(&workers, None).await;
}

/// The snapshot lacks the raise. The holder's process runs, and has a later lease in another
/// family.
async fn leaked_guard_returns(workers: [Worker; 3]) {
    let [holder, rival, _] = &workers;
    rival.has_declared_a_minute().await;
    let file = holder.saves();
    holder.leaks(KEY, LONG).await;
    holder.leaks(OTHER, MINUTE).await;
    holder.with(|world| world.fall_back_to(file));
    rival.passes(KEY, SHORT).await;
    finish(&workers, None).await;
}

/// The primary is cut off with the first process, and still lists its replicas as live.
fn partition(world: &mut World) {
    world.begin_split(Split { side: Some(0), ..world.split_of(&[world.primary], 60 * SECOND) });
}

/// `SENTINEL FAILOVER` promotes a replica that leaves the primary's list, while the other one goes
/// on acknowledging. The first process hears of that only later.
fn plain_failover(world: &mut World) {
    let servers = [world.primary, 2];
    let split = world.split_of(&servers, 60 * SECOND);
    world.begin_split(Split { side: Some(0), failover: world.now, resets_links: true, ..split });
}

async fn first_long_lease_meets(workers: [Worker; 3], fault: fn(&mut World)) {
    let [holder, rival, director] = &workers;
    holder.passes(KEY, SHORT).await;
    director.rests(AGEING).await;
    holder.passes(KEY, SHORT).await;
    director.rests(ms(100)).await;
    holder.with(fault);
    let competes = async {
        director.rests(ms(6_000)).await;
        rival.passes(KEY, SHORT).await;
    };
    both(holder.leaks(KEY, LONG), competes).await;
    finish(&workers, None).await;
}

/// The first long lease comes by a message, just after the primary was cut off.
async fn first_long_lease_is_handed(workers: [Worker; 3]) {
    let [waiter, rival, first] = &workers;
    waiter.passes(KEY, SHORT).await;
    first.rests(AGEING).await;
    waiter.passes(KEY, SHORT).await;
    let held = first.takes(KEY, SHORT, SHORT).await;
    first.rests(ms(100)).await;
    first.with(partition);
    let hands_on = async {
        first.rests(ms(100)).await;
        first.releases(held).await;
        first.rests(ms(6_000)).await;
        rival.passes(KEY, SHORT).await;
    };
    let (held, ()) = both(waiter.takes(KEY, LONG, ms(1_000)), hands_on).await;
    finish(&workers, held).await;
}

/// A try waits until its raise is 10 s old, and so does the extension of a lease of 2 s.
async fn replica_is_missing(workers: [Worker; 3]) {
    let [client, ..] = &workers;
    client.passes(KEY, SHORT).await;
    client.with(|world| world.begin_split(world.split_of(&[2], 90 * SECOND)));
    client.rests(ms(15_000)).await;
    let has_settled =
        |since| (10 * SECOND..12 * SECOND).contains(&(client.now() - since + SECOND / 5));
    let since = client.now();
    let held = client.takes(KEY, LONG, Duration::ZERO).await;
    client.insists(held.is_some() && has_settled(since), "a try has not waited for its raise");
    client.releases(held).await;
    let mut held = client.takes(OTHER, ms(2_000), Duration::ZERO).await.expect("the lock is free");
    client.env.judge(|judge, world| judge.on_extend(world, OTHER, &held.lease().token, ms(500)));
    let since = client.now();
    let is_extended = extend(&mut held, LONG).await == ExtendOutcome::Extended;
    client.insists(is_extended && has_settled(since), "an extension has not waited for its raise");
    client.releases(Some(held)).await;
    finish(&workers, None).await;
}

/// All leases are equal. The former primary's last grant that counts comes after the promotion.
async fn former_primary_goes_on(workers: [Worker; 3]) {
    let [holder, rival, director] = &workers;
    holder.passes(KEY, SHORT).await;
    director.rests(AGEING).await;
    holder.passes(KEY, SHORT).await;
    holder.with(|world| {
        let split = world.split_of(&[world.primary], 60 * SECOND);
        world.begin_split(Split { side: Some(0), failover: Nanos::MAX / 2, ..split });
        world.schedule(world.now + 1, Event::Elect);
    });
    let takes_late = async {
        director.rests(ms(900)).await;
        holder.leaks(KEY, SHORT).await;
    };
    let competes = async {
        director.rests(ms(10)).await;
        rival.passes(KEY, SHORT).await;
    };
    both(takes_late, competes).await;
    finish(&workers, None).await;
}

/// One script takes an open key first, and a closed one second.
async fn batch_has_a_closed_key(workers: [Worker; 3]) {
    let [client, ..] = &workers;
    client.has_declared_a_minute().await;
    client.with(|world| world.fall_back_to(world.snapshot()));
    client.passes(KEY, SHORT).await;
    let is_taken = client.with(|world| {
        let (mut batch, script) = (Batch::default(), Script::Acquire(Gate::Server));
        for key in [KEY, OTHER] {
            let command = Command::Acquire {
                token: format!("batch{key}").into(),
                expiry: SHORT,
                label: "".into(),
                entry: None,
                first_entry: None,
                window: Duration::ZERO,
                ticket: 0,
                giver: None,
                caller_age: None,
                reserved_bytes: None,
            };
            assert!(batch.add(script, &Request { keys: world.keys[key].clone(), command }));
        }
        let now = world.now;
        world.server_mut().begin_request(now);
        world.server_mut().run_batch(&batch);
        world.server().machine.peek(world.keys[OTHER].lock.as_bytes()).is_some()
    });
    client.insists(!is_taken, "a batch has taken a key in its pause");
    finish(&workers, None).await;
}

/// An operator deletes a lock that was granted after its key had opened, within the whole pause.
async fn is_forced_out_of_an_open_key(workers: [Worker; 3]) {
    let [holder, ..] = &workers;
    holder.has_declared_a_minute().await;
    holder.with(|world| world.fall_back_to(world.snapshot()));
    let settings = Settings { expiry: SHORT, wait: Wait::at_most(AGEING), ..Settings::default() };
    let held = holder.waits_for(KEY, "forced", &settings).await.expect("the key opens");
    holder.with(|world| world.run_on_lock("DEL", &[]));
    holder.env.judge(|judge, world| judge.allow_reclaims(world, SHORT, SHORT));
    holder.rests(ms(4_000)).await;
    holder.checks(holder.with(|world| world.stored_holder()).is_none(), "the lock is back");
    drop(held);
    finish(&workers, None).await;
}

/// The primary's host vanishes, and the Sentinels have `down-after-milliseconds` 30 000.
fn fails_over_slowly(world: &mut World) {
    world.end_connections(world.primary);
    world.server_mut().down_until = Nanos::MAX;
    world.is_failing_over = true;
    world.schedule(world.now + 30 * SECOND, Event::Promote);
}

/// The holder is the slower one to reach the server after the load.
fn loads_for_long(world: &mut World) {
    let downtime = Downtime { outage: SECOND / 2, loading: 10 * SECOND };
    world.restart_from(world.snapshot(), downtime);
    world.disconnect(0, downtime.outage + downtime.loading + SECOND / 2);
}

/// A block loses its lease in the outage. Its stand-in has to return before the key opens.
async fn block_works_through(workers: [Worker; 3], fault: fn(&mut World)) {
    let [holder, rival, director] = &workers;
    director.has_declared_a_minute().await;
    // An earlier restart leaves a record, in which the whole pause outlasts any load.
    director.with(World::restart_empty);
    director.has_declared_a_minute().await;
    let held = holder.guards(KEY, SHORT, SHORT).await.expect("the lock is free");
    held.lease().set_in_block(true);
    holder.env.judge(|judge, world| judge.allow_reclaims(world, AGEING, SHORT));
    let ends_at = director.now() + nanos(MINUTE);
    let works = async {
        director.rests(ms(1_500)).await;
        director.with(fault);
        director.rests(MINUTE).await;
        holder.releases(Some(held)).await;
    };
    let ((), granted) = both(works, rival.passes(KEY, SHORT)).await;
    rival.checks(granted >= ends_at, "the rival has started within the block");
    finish(&workers, None).await;
}

/// The holder has `longest_lease=60`. The server loses its lock, and its first raise of that
/// family.
async fn strict_holder_has_gone(workers: [Worker; 3]) {
    let [holder, rival, director] = &workers;
    holder.has_declared_a_minute().await;
    holder.with(|world| world.fall_back_to(world.snapshot()));
    holder.passes(OTHER, LONG).await;
    rival.passes(KEY, SHORT).await;
    director.rests(AGEING).await;
    let file = holder.saves();
    holder.leaks(KEY, LONG).await;
    holder.goes();
    holder.with(|world| world.fall_back_to(file));
    rival.passes(KEY, SHORT).await;
    finish(&workers, None).await;
}

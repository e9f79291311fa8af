//! Semaphores and read-write locks under load, while servers fail over, restart and move slots.
//!
//! `cargo xtask slow failovers --shares` runs the long tests. Each prints a row of its table.

mod load;

use crate::in_each_shard;
use crate::stage::{How, Shard, Stage};
use load::{Load, RESIDENTS, key};
use redismutex::Error;
use redismutex::blocking::RedisMutex;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Cluster, LONG_LEASE, Rng, Server, eventually, ms};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The lease in the long tests, which is longer than most failovers take.
const LEASE: Duration = ms(6000);
/// Most holds are short, so that locks change hands. Some are renewed, and outlast a failover.
const HOLDS: &[Duration] = &[ms(20), ms(20), ms(20), ms(100), ms(100), ms(500), ms(500), ms(5000)];

/// A load on the slot of `tag`, with leases that last through any failover on a busy machine.
fn short_load(cluster: &Cluster, tag: &str) -> Load {
    const SHORT_HOLDS: &[Duration] = &[ms(20)];
    let targets = vec![(cluster.bare_url(), tag.to_owned())];
    Load { targets, lease: LONG_LEASE, holds: SHORT_HOLDS }
}

fn await_holders(mutex: &RedisMutex, key: &str, count: u64) {
    let holders = || Some(mutex.inspect(key).ok()?.shares?.count);
    eventually(|| holders() == Some(count));
}

#[test]
fn shares_survive_a_slot_move() {
    let cluster = Cluster::start();
    // Slot 3300 belongs to the first primary, and is no server's home slot, whose move may pause.
    let (tag, target) = ("b".to_owned(), &cluster.servers()[1]);
    let (load, own) = (short_load(&cluster, &tag), key(&tag, "own"));
    let semaphore = load.client(&cluster.bare_url()).with_limit(2);
    let counts = load.run(|run| {
        await_holders(&semaphore, &key(&tag, RESIDENTS), 3);
        let mut guards = [(); 2].map(|()| semaphore.acquire(&own).unwrap());
        run.await_grants();

        // The lock key moves first, so that a holder renews it without the sorted set.
        let moving = cluster.begin_move(cluster.slot(&tag), target);
        assert!(moving.move_key(&own));
        eventually(|| guards[0].extend(load.lease).is_ok());
        assert!(!matches!(semaphore.try_acquire(&own), Ok(Some(_))));
        moving.end();

        // A slot that moves to a newly started server may pause, so no grant is awaited here.
        await_holders(&semaphore, &key(&tag, RESIDENTS), 3);
        await_holders(&semaphore, &own, 2);
        assert!(!matches!(semaphore.try_acquire(&own), Ok(Some(_))));
        for mut guard in guards {
            eventually(|| guard.extend(load.lease).is_ok());
        }
    });
    counts.assert_sound();
}

#[test]
fn shares_survive_a_failover_that_forgets_them() {
    let cluster = Cluster::builder().replicas(1).start();
    let old = &cluster.servers()[0];
    let tag = cluster.key_at(old);
    let (load, own) = (short_load(&cluster, &tag), key(&tag, "own"));
    let semaphore = load.client(&cluster.bare_url()).with_limit(9);
    let counts = load.run(|run| {
        await_holders(&semaphore, &key(&tag, RESIDENTS), 3);
        let [known, gone] = [(); 2].map(|()| semaphore.acquire(&own).unwrap());
        cluster.shard(old)[1].wait_until_caught_up(old);
        cluster.fall_behind(old);
        gone.release().unwrap();
        let forgotten = semaphore.acquire(&own).unwrap();
        run.await_grants();
        old.kill9();
        cluster.failover(old, Failover::Takeover);

        // The new primary has missed one release, so it counts that holder too.
        await_holders(&semaphore, &own, 3);
        let refused = semaphore.try_acquire(&own);
        assert!(matches!(refused, Err(Error::Unavailable { .. })), "{refused:?}");
        await_holders(&semaphore, &key(&tag, RESIDENTS), 3);
        for mut guard in [known, forgotten] {
            eventually(|| guard.extend(load.lease).is_ok());
        }
    });
    counts.assert_sound();
}

/// Repeats `disturb` for `CHAOS_SECONDS`, and counts the repetitions in `count`.
fn repeat(count: &AtomicU32, mut disturb: impl FnMut(&mut Rng)) {
    let seconds = std::env::var("CHAOS_SECONDS").map_or(60, |seconds| seconds.parse().unwrap());
    let (deadline, mut rng) = (Instant::now() + Duration::from_secs(seconds), Rng::any());
    while Instant::now() < deadline {
        disturb(&mut rng);
        count.fetch_add(1, Ordering::Relaxed);
    }
}

fn long_load(stage: &Stage, target: impl Fn(&Shard) -> (String, String)) -> Load {
    Load { targets: stage.shards().iter().map(target).collect(), lease: LEASE, holds: HOLDS }
}

/// Runs `load` during `disturb`, prints its row, and fails if a guarantee was broken.
fn measure(name: &str, load: &Load, disturb: impl FnOnce(&AtomicU32)) {
    let count = AtomicU32::new(0);
    let counts = load.run(|run| {
        run.await_grants();
        disturb(&count);
    });
    println!("\n| {} {name} | {counts} |", count.into_inner());
    counts.assert_sound();
}

fn fail_over_repeatedly(stage: &Stage) {
    let load = long_load(stage, |shard| (stage.url(shard), shard.tag.clone()));
    // Clients without INFO do not pause. Their row shows what the same failovers do then.
    let unpaused =
        long_load(stage, |shard| (stage.url_without_history(shard), shard.other_tag.clone()));
    let counts = unpaused.run(|_| {
        measure(&format!("failovers, {}", stage.name()), &load, |count| {
            in_each_shard(stage, |shard| {
                repeat(count, |rng| {
                    stage.fail_over(shard, How::any(rng));
                    sleep(LEASE * 3 / 2);
                });
            });
        });
    });
    println!("\n| the same failovers, {}, without `INFO` | {counts} |", stage.name());
}

#[test]
#[ignore = "takes minutes: cargo xtask slow failovers --shares"]
fn under_cluster_failovers() {
    fail_over_repeatedly(&Stage::cluster());
}

#[test]
#[ignore = "takes minutes: cargo xtask slow failovers --shares"]
fn under_sentinel_failovers() {
    fail_over_repeatedly(&Stage::services());
}

#[test]
#[ignore = "takes minutes: cargo xtask slow failovers --shares"]
fn under_restarts() {
    let server = Server::start();
    let targets = ["a", "b", "c"].map(|tag| (server.bare_url(), tag.to_owned())).into();
    measure(
        "restarts, empty or with old data",
        &Load { targets, lease: LEASE, holds: HOLDS },
        |count| {
            repeat(count, |rng| {
                sleep(ms(1000));
                server.admin().cmd(&["SAVE"]);
                sleep(ms(2000).mul_f64(rng.part()));
                if rng.chance(0.5) {
                    server.restart();
                } else {
                    server.restart_empty();
                }
                sleep(LEASE + ms(1000));
            });
        },
    );
}

#[test]
#[ignore = "takes minutes: cargo xtask slow failovers --shares"]
fn under_resharding() {
    let stage = Stage::of_cluster(Cluster::start());
    let cluster = stage.as_cluster();
    let load = long_load(&stage, |shard| (stage.url(shard), shard.tag.clone()));
    measure("slot moves, key by key", &load, |count| {
        repeat(count, |rng| {
            let tag = &rng.pick(stage.shards()).tag;
            let source = cluster.owner_of_key(tag);
            let others: Vec<_> =
                cluster.servers().iter().filter(|it| it.port() != source.port()).collect();
            let moving = cluster.begin_move(cluster.slot(tag), others[rng.below(others.len())]);
            let mut keys = source.admin().keys_matching(&format!("*{{{tag}}}*"));
            // Some moves take long enough for holders to renew meanwhile.
            let longest_pause = *rng.pick(&[ms(5), ms(50), ms(500)]);
            while !keys.is_empty() {
                moving.move_key(&keys.swap_remove(rng.below(keys.len())));
                sleep(longest_pause.mul_f64(rng.part()));
            }
            moving.end();
            sleep(ms(500));
        });
    });
}

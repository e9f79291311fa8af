//! Planned maintenance under load, with the default settings.

use crate::crowd::{Ends, Load, Way, contend};
use crate::stage::Stage;
use redismutex::blocking::RedisMutex;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Cluster, Flavor, PATIENCE, Sentinels, Server, eventually};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The time before and after each step.
const REST: Duration = Duration::from_secs(2);
/// Longer than the default pause. Younger era records have a state of their own.
const MATURE_AGE: Duration = Duration::from_secs(62);

const LOAD: Load = Load {
    ways: &[Way::Ours, Way::Plain],
    lease: None,
    longest_hold: Duration::from_millis(100),
    probe_interval: Duration::from_millis(10),
};

#[test]
#[ignore = "takes two minutes: cargo xtask slow failovers --planned"]
fn planned_maintenance() {
    let cluster = Cluster::builder().flavor(Flavor::Redis70).replicas(1).start();
    let (stage, begun) = (Stage::of_cluster(cluster), Instant::now());
    let cluster = stage.as_cluster();
    let primaries = || stage.shards().iter().map(|shard| cluster.owner_of_key(&shard.tag));
    let fail_over = |old: &Server| {
        old.wait_until_linked(cluster.failover(old, Failover::Planned));
        sleep(REST);
    };
    let mut is_sound = measure("`CLUSTER FAILOVER`, 9 times", &stage, || {
        (0..3).flat_map(|_| primaries()).for_each(fail_over);
    });

    let service = Stage::of_service(Sentinels::builder().replicas(0).start());
    let mut replica = None;
    is_sound &= measure("the first replica attaches", &service, || {
        replica = Some(Server::replica_of(service.as_service().primary()));
        sleep(REST);
    });
    drop((service, replica));

    let service = Stage::of_service(Sentinels::builder().flavor(Flavor::Valkey91).start());
    is_sound &= measure("`SENTINEL FAILOVER … COORDINATED`, 3 times", &service, || {
        for _ in 0..3 {
            service.as_service().coordinated_failover();
            service.as_service().wait_until_linked();
            sleep(REST * 2);
        }
    });
    drop(service);

    sleep(MATURE_AGE.saturating_sub(begun.elapsed()));
    is_sound &= measure("rolling upgrade of a cluster, Redis 7.0 to Valkey 9.1", &stage, || {
        let upgrade = |server: &Server, primary: &Server| {
            server.upgrade(Flavor::Valkey91);
            server.wait_until_linked(primary);
            sleep(REST);
        };
        for old in primaries() {
            let new = cluster.shard(old)[1];
            upgrade(new, old);
            fail_over(old);
            upgrade(old, new);
        }
    });
    assert!(is_sound, "an acquire of redismutex failed, or two clients held one lock");
}

#[test]
#[ignore = "takes two minutes: cargo xtask slow failovers --planned"]
fn planned_maintenance_with_the_recommended_url() {
    const FAILOVERS: usize = 30;
    let stage = Stage::of_cluster(Cluster::builder().replicas(2).start());
    let (cluster, shards) = (stage.as_cluster(), stage.shards());
    let url = format!("{}?longest_lease=15&acknowledged_by=1", cluster.bare_url());
    let clients = [(); 2].map(|()| RedisMutex::connect(&url).unwrap());
    for shard in shards {
        // The first use of `acknowledged_by` begins a pause.
        drop(clients[0].clone().with_block_time(PATIENCE).acquire(&shard.tag).unwrap());
    }
    let (is_over, has_paused) = (&AtomicBool::new(false), &AtomicBool::new(false));
    let grants: [AtomicU64; 18] = Default::default();
    let pauses = std::thread::scope(|scope| {
        let _over = Ends(is_over);
        for (worker, count) in grants.iter().enumerate() {
            let (mutex, shard) = (&clients[worker % 2], &shards[worker % shards.len()]);
            let keys: [_; 8] = std::array::from_fn(|_| shard.new_key());
            scope.spawn(move || {
                for key in keys.iter().cycle().take_while(|_| !is_over.load(Relaxed)) {
                    match mutex.acquire(key).map(|guard| drop(guard.release())) {
                        Ok(()) => drop(count.fetch_add(1, Relaxed)),
                        Err(error) if error.retry_after().is_some() => {
                            has_paused.store(true, Relaxed);
                        }
                        Err(error) => println!("{error}"),
                    }
                    sleep(LOAD.probe_interval);
                }
            });
        }
        let pauses = shards.iter().cycle().take(FAILOVERS).filter(|shard| {
            let old = cluster.owner_of_key(&shard.tag);
            let new = cluster.failover(old, Failover::Planned);
            cluster.wait_until_linked(&cluster.shard(new), &shard.tag);
            // Each worker goes through all its keys.
            let before = grants.each_ref().map(|count| count.load(Relaxed));
            eventually(|| {
                grants.iter().zip(before).all(|(now, then)| now.load(Relaxed) > then + 8)
            });
            has_paused.swap(false, Relaxed)
        });
        pauses.count()
    });
    let grants: u64 = grants.iter().map(|count| count.load(Relaxed)).sum();
    println!("{pauses} pauses in {FAILOVERS} failovers, with {grants} grants");
    assert_eq!(pauses, 0);
}

/// Prints a row for each way to lock. Returns whether redismutex had no failure and no overlap.
fn measure(name: &str, stage: &Stage, maintain: impl FnOnce()) -> bool {
    let outcomes = contend(stage, &LOAD, || {
        sleep(REST);
        maintain();
    });
    println!();
    outcomes.iter().for_each(|outcome| println!("| {name} | {outcome} |"));
    let mut ours = outcomes.iter().filter(|outcome| outcome.way == Way::Ours);
    ours.all(|outcome| outcome.tally.failed == 0 && outcome.report.overlaps.is_empty())
}

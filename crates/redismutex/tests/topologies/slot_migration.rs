//! Slots that move while locks in them are held and waited for.

use crate::{Waiter, builder, connect, hand_on, ms};
use redismutex::{Guard, RedisMutex};
use redismutex_testkit::{Cluster, Flavor, PATIENCE, Server, eventually, next_renewal};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::task::{JoinSet, block_in_place};

const KEYS: usize = 100;
/// A renewal in a slot that moves takes seven round trips where its connections are new.
const EXPIRY: Duration = ms(9000);
/// Leaves a starved process 16 s for each renewal of its hundred locks.
const PATIENT_EXPIRY: Duration = ms(24_000);
const DELAY: Duration = ms(500);

/// Two hundred clients in one process keep a slow machine busy: a second test of them would starve
/// both.
static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());

/// A held lock, and whether somebody is inside.
type Held = (Guard, Arc<AtomicBool>);

fn other_than<'a>(cluster: &'a Cluster, server: &Server) -> &'a Server {
    cluster.servers().iter().find(|other| other.port() != server.port()).unwrap()
}

/// The requests that locks have sent, redirected ones too. `total_commands_processed` would leave
/// those out, and count the commands inside scripts instead.
fn lock_requests(server: &Server) -> u64 {
    let stats = server.admin().cmd(&["INFO", "commandstats"]).text().unwrap();
    let is_request = |line: &&str| {
        ["cmdstat_eval", "cmdstat_asking", "cmdstat_cluster"].iter().any(|it| line.starts_with(it))
    };
    let fields = stats.lines().filter(is_request).flat_map(|line| line.split([':', ',']));
    let calls = fields.filter_map(|it| it.trim_start_matches("rejected_").strip_prefix("calls="));
    calls.map(|count| count.parse::<u64>().unwrap()).sum()
}

async fn release(held: Vec<Held>) {
    for (guard, is_inside) in held {
        assert!(guard.is_valid(), "{} was lost", guard.key());
        is_inside.store(false, Ordering::SeqCst);
        guard.release().await.unwrap();
    }
}

/// Each key is held, and waited for through another mutex. The waiters end once each has had its
/// lock, alone.
async fn hold_and_wait(cluster: &Cluster) -> (Vec<Held>, JoinSet<()>) {
    // At its new owner the slot grants no free lock until the longest lease is over.
    let builder =
        || RedisMutex::builder(cluster.url()).expiry(PATIENT_EXPIRY).longest_lease(PATIENT_EXPIRY);
    let builder = || builder().block_time(PATIENCE * 4);
    let mutex = builder().delay(DELAY).connect().await.unwrap();
    let other = builder().delay(DELAY).connect().await.unwrap();
    let (mut held, mut waiters) = (Vec::new(), JoinSet::new());
    for number in 0..KEYS {
        let (key, is_inside) = (format!("{{tag}}:{number}"), Arc::new(AtomicBool::new(true)));
        let first = mutex.acquire(&key).await.unwrap();
        let first_lease = first.lease();
        held.push((first, is_inside.clone()));
        let other = other.clone();
        waiters.spawn(async move {
            let guard = other.acquire(&key).await.unwrap();
            assert!(!first_lease.is_valid(), "{key} has two holders");
            let was_inside = is_inside.swap(true, Ordering::SeqCst);
            assert!(!was_inside, "{key} was not released: {:?}", first_lease.describe_loss());
            guard.release().await.unwrap();
        });
    }
    let last = format!("{{tag}}:{}", KEYS - 1);
    while mutex.inspect(&last).await.unwrap().waiting == 0 {
        tokio::time::sleep(ms(10)).await;
    }
    (held, waiters)
}

/// Moves one lock in three without its companions, one in three the other way round, and the rest
/// at the end.
async fn moves_key_by_key(flavor: Flavor) {
    if flavor.find_or_say("slot_that_moves_key_by_key").is_none() {
        return;
    }
    let _turn = ONE_AT_A_TIME.lock().await;
    let cluster = block_in_place(|| Cluster::builder().flavor(flavor).start());
    let (mut held, mut waiters) = hold_and_wait(&cluster).await;
    let slot = cluster.slot("{tag}");
    let from = cluster.owner(slot);
    let to = other_than(&cluster, from);
    let requests = || lock_requests(from) + lock_requests(to);
    let moving = cluster.begin_move(slot, to);
    for number in 0..KEYS {
        let (key, companion) = (format!("{{tag}}:{number}"), "redismutex:{tag}:{tag}:");
        match number % 3 {
            0 => assert!(moving.move_key(&key)),
            1 => ["queue", "grant"].iter().for_each(|word| {
                moving.move_key(&format!("{companion}{number}:{word}"));
            }),
            _ => {}
        }
    }
    let (begun, before) = (Instant::now(), requests());
    // The move lasts until each lease has been renewed in it.
    let renewals: Vec<_> =
        held.iter().map(|(guard, _)| next_renewal(|| guard.remaining())).collect();
    block_in_place(|| renewals.into_iter().for_each(eventually));
    let asked = requests() - before;
    // Each waiter polls every `DELAY` and each holder renews, with three requests each time at
    // most.
    let most = KEYS as u64 * 3 * (begun.elapsed().as_millis() / DELAY.as_millis() + 10) as u64;
    println!("{asked} requests of at most {most}");
    assert!((1..most).contains(&asked));
    let rest = held.split_off(KEYS / 2);
    release(held).await;
    block_in_place(|| moving.end());
    release(rest).await;
    let done = async {
        while let Some(waiter) = waiters.join_next().await {
            waiter.unwrap();
        }
    };
    tokio::time::timeout(PATIENT_EXPIRY + PATIENCE, done).await.expect("somebody still waits");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slot_moves_key_by_key_without_a_loss() {
    moves_key_by_key(Flavor::Redis70).await;
}

/// It redirects requests for several keys to the new owner, though the lock may still be at the old
/// one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slot_moves_key_by_key_without_a_loss_on_6_2() {
    moves_key_by_key(Flavor::Redis62).await;
}

/// The script that releases it there knows no queue, and the waiter slept until the lease would
/// have ended.
#[test]
fn release_in_a_slot_that_moves_wakes_the_waiter() {
    for flavor in [Flavor::Redis70, Flavor::Redis62] {
        if flavor.find_or_say("release_in_a_slot_that_moves").is_none() {
            continue;
        }
        let cluster = Cluster::builder().flavor(flavor).start();
        let (mutex, other) = (connect(&cluster.url()), connect(&cluster.url()));
        let keys = ["{tag}:stays", "{tag}:moves"];
        let [stays, moves] = keys.map(|key| (mutex.acquire(key).unwrap(), Waiter::of(&other, key)));
        let slot = cluster.slot("{tag}");
        let moving = cluster.begin_move(slot, other_than(&cluster, cluster.owner(slot)));
        assert!(moving.move_key(keys[1]));
        for (guard, waiter) in [stays, moves] {
            hand_on(guard, waiter);
        }
    }
}

/// Holds a hundred locks of a slot that others wait for, moves it, and releases them one by one.
/// Prints how long releases take, and when the next one has the lock.
async fn release_after(name: &str, cluster: &Cluster, step: impl FnOnce()) {
    // At its new owner the slot grants no free lock for this long.
    let builder = || RedisMutex::builder(cluster.url()).longest_lease(EXPIRY);
    let builder = || builder().block_time(PATIENCE * 2);
    let (mutex, other) = (builder().connect().await.unwrap(), builder().connect().await.unwrap());
    let (mut held, mut waiters) = (Vec::new(), JoinSet::new());
    let released: Arc<[OnceLock<Instant>]> = (0..KEYS).map(|_| OnceLock::new()).collect();
    for number in 0..KEYS {
        let key = format!("{{tag}}:{number}");
        held.push(mutex.acquire(&key).await.unwrap());
        let (other, released) = (other.clone(), released.clone());
        waiters.spawn(async move {
            let guard = other.acquire(&key).await.unwrap();
            let waited = released[number].get().expect("two holders").elapsed();
            guard.release().await.unwrap();
            waited
        });
    }
    tokio::time::sleep(ms(1000)).await;
    block_in_place(step);
    let mut releases = Vec::new();
    for (guard, released) in held.into_iter().zip(&*released) {
        assert!(guard.is_valid(), "{} was lost", guard.key());
        let begun = *released.get_or_init(Instant::now);
        guard.release().await.unwrap();
        releases.push(begun.elapsed());
        tokio::time::sleep(ms(20)).await;
    }
    let mut waits = waiters.join_all().await;
    for (what, times) in [("a release takes", &mut releases), ("the next has it", &mut waits)] {
        times.sort_unstable();
        println!("{name}: {what} {:.1?} in the median, {:.1?} at most", times[50], times[99]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement: a minute"]
async fn slot_that_moves_holds_up_a_hundred_locks_briefly() {
    let cluster = block_in_place(|| Cluster::builder().flavor(Flavor::Valkey91).start());
    let slot = cluster.slot("{tag}");
    let next = || other_than(&cluster, cluster.owner(slot));
    release_after("at rest", &cluster, || {}).await;
    let mut moving = None;
    let move_half = || {
        let moving = moving.insert(cluster.begin_move(slot, next()));
        let keys = (0..KEYS).step_by(2).map(|number| format!("{{tag}}:{number}"));
        keys.for_each(|key| assert!(moving.move_key(&key)));
    };
    release_after("half of the keys have moved", &cluster, move_half).await;
    block_in_place(|| moving.unwrap().end());
    release_after("key by key", &cluster, || cluster.begin_move(slot, next()).end()).await;
    release_after("at once", &cluster, || cluster.move_at_once(slot, next())).await;
}

#[test]
fn slot_that_moves_at_once_takes_its_waiters_along() {
    if Flavor::Valkey91.find_or_say("slot_that_moves_at_once").is_none() {
        return;
    }
    let cluster = Cluster::builder().flavor(Flavor::Valkey91).start();
    let (mutex, other) = (connect(&cluster.url()), connect(&cluster.url()));
    let guard = mutex.acquire("key").unwrap();
    let waiter = Waiter::of(&other, "key");
    let slot = cluster.slot("key");
    let to = other_than(&cluster, cluster.owner(slot));
    let begun = Instant::now();
    cluster.move_at_once(slot, to);
    let listeners = || to.admin().cmd(&["PUBSUB", "SHARDCHANNELS", "redismutex:*"]);
    eventually(|| listeners().parts().len() == 1);
    println!("the slot moved, and its waiter after it, in {:?}", begun.elapsed());
    hand_on(guard, waiter);
}

/// The longest time between two successes of `attempt`, until `is_over`.
fn longest_gap(is_over: &AtomicBool, mut attempt: impl FnMut() -> bool) -> Duration {
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    while !is_over.load(Ordering::Relaxed) {
        if attempt() {
            longest = longest.max(last.elapsed());
            last = Instant::now();
        }
    }
    longest
}

/// The server pauses writes while it hands the slot over, to plain commands as well as to locks.
#[test]
fn slot_that_moves_at_once_holds_up_free_locks_no_longer_than_other_keys() {
    if Flavor::Valkey91.find_or_say("slot_that_moves_at_once_holds_up").is_none() {
        return;
    }
    let cluster = Cluster::builder().flavor(Flavor::Valkey91).start();
    let slot = cluster.slot("{tag}");
    let longest = ms(1000);
    let mutexes = [(); 2].map(|()| {
        let builder = builder(&[cluster.url()]).expiry(longest).longest_lease(longest);
        builder.connect().unwrap()
    });
    // Servers that have just started may have forgotten grants.
    std::thread::sleep(longest * 4);
    // A debug build computes for long at its first lock in a cluster, which is no part of a move.
    for mutex in &mutexes {
        mutex.acquire("{tag}:lock").unwrap().release().unwrap();
    }
    for _ in 0..3 {
        let from = cluster.owner(slot);
        let (to, is_over) = (other_than(&cluster, from), AtomicBool::new(false));
        let admins = [from.admin(), to.admin()];
        let sets_key = || admins.iter().any(|it| !it.cmd(&["SET", "{tag}", "-"]).is_error());
        let [of_key, of_lock] = std::thread::scope(|scope| {
            let key = scope.spawn(|| longest_gap(&is_over, sets_key));
            let lock = scope.spawn(|| {
                let mut turns = mutexes.iter().cycle();
                longest_gap(&is_over, || {
                    let guard = turns.next().unwrap().acquire("{tag}:lock").unwrap();
                    guard.release().is_ok()
                })
            });
            std::thread::sleep(ms(300));
            cluster.move_at_once(slot, to);
            std::thread::sleep(ms(300));
            is_over.store(true, Ordering::Relaxed);
            [key, lock].map(|it| it.join().unwrap())
        });
        println!("held up: a key for {of_key:.1?}, a lock for {of_lock:.1?}");
        assert!(of_lock < of_key + ms(1000), "{of_lock:?} and {of_key:?}");
    }
}

/// A grant in a moving slot cannot take the waiter out of the queue.
#[test]
fn waiter_that_was_served_during_a_move_does_not_hand_the_lock_to_itself() {
    let cluster = Cluster::start();
    let builder = builder(&[cluster.url()]).expiry(ms(8000)).longest_lease(ms(8000));
    let mutex = builder.connect().unwrap();
    let first = mutex.acquire("key").unwrap();
    let waiter = Waiter::of(&mutex, "key");
    let target = other_than(&cluster, cluster.owner_of_key("key"));
    let moving = cluster.begin_move(cluster.slot("key"), target);
    first.release().unwrap();
    let second = waiter.guard_soon_after(Instant::now());
    moving.move_keys();
    moving.end();
    // The process subscribes at the new owner, so its entry in the queue counts as alive.
    mutex.clone().with_block_time(ms(500)).acquire("key").unwrap_err();
    eventually(|| mutex.try_acquire("{key}:free").is_ok());
    second.release().unwrap();
    assert_eq!(target.admin().get("key"), None);
}

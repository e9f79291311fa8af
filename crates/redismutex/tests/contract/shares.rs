//! Semaphores and read-write locks.

use crate::any_api::{AnyGuard, AnyMutex};
use crate::setting::{RENEWED_LEASE, Setting, eventually, ms};
use redismutex::Error;
use redismutex_testkit::{LONG_LEASE, PATIENCE, random_key};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// A client whose leases outlast every wait. It does not renew, because a renewal admits waiters,
/// and would hide that a release has not admitted them.
async fn client(setting: &Setting) -> AnyMutex {
    setting.mutex_with(LONG_LEASE, LONG_LEASE / 2).await.with_renew(false)
}

fn permits(mutex: &AnyMutex, permits: u32, limit: u32) -> AnyMutex {
    mutex.clone().with_limit(limit).with_permits(permits)
}

fn spawn_acquire(mutex: &AnyMutex, key: &str) -> JoinHandle<Result<AnyGuard, Error>> {
    let (mutex, key) = (mutex.clone(), key.to_owned());
    tokio::spawn(async move { mutex.acquire(key).await })
}

/// Acquires in another task, and returns once the acquisition is last in the queue. The future
/// that it returns gives the guard.
async fn enqueue(
    setting: &Setting,
    mutex: &AnyMutex,
    key: &str,
) -> impl Future<Output = AnyGuard> + use<> {
    let ahead = mutex.inspect(key).await.waiting;
    let task = spawn_acquire(mutex, key);
    setting.until_waiting(mutex, key, ahead + 1).await;
    async { task.await.unwrap().unwrap() }
}

async fn is_refused(mutex: &AnyMutex, key: &str) -> bool {
    mutex.try_acquire(key).await.unwrap().is_none()
}

/// The number of shares, the permits in use, and the number of waiters.
async fn usage(mutex: &AnyMutex, key: &str) -> (u64, u64, u64) {
    let seen = mutex.inspect(key).await;
    let (count, permits) = seen.shares.map_or((0, 0), |shares| (shares.count, shares.permits));
    (count, permits, seen.waiting)
}

async fn release_all(guards: impl IntoIterator<Item = AnyGuard>) {
    for guard in guards {
        guard.release().await.unwrap();
    }
}

fn assert_all_keys_expire(setting: &Setting, key: &str) {
    let seen = setting.at(key);
    for name in seen.keys_matching(&format!("*{key}*")) {
        assert_ne!(seen.pttl(&name), -1, "{name} never expires");
    }
}

pub(crate) async fn only_a_quorum_refuses_shares(setting: &Setting) {
    let (key, mutex) = (random_key(), client(setting).await);
    for shares in [mutex.clone().shared(), mutex.with_limit(2)] {
        let outcome = shares.acquire(&key).await;
        if setting.is_quorum() {
            let Err(Error::Config { message, .. }) = outcome else { panic!("{outcome:?}") };
            assert!(message.contains("majorities") && message.contains("Sentinel"), "{message}");
            assert!(setting.at(&key).keys_matching(&format!("*{key}*")).is_empty());
        } else {
            outcome.unwrap().release().await.unwrap();
        }
    }
}

/// The tasks of one client count as separate holders. The writer counts as all four permits.
pub(crate) async fn permits_never_exceed_the_limit(setting: &Setting) {
    let (key, clients) = (random_key(), [client(setting).await, client(setting).await]);
    let used = Arc::new(AtomicU32::new(0));
    let mut workers = Vec::new();
    for (weight, mutex) in [1, 1, 1, 2, 2, 3, 4].into_iter().zip(clients.iter().cycle()) {
        let mutex = if weight == 4 { mutex.clone() } else { permits(mutex, weight, 4) };
        let (key, used) = (key.clone(), used.clone());
        workers.push(tokio::spawn(async move {
            for _ in 0..10 {
                let guard = mutex.acquire(&key).await.unwrap();
                let in_use = used.fetch_add(weight, Ordering::SeqCst) + weight;
                assert!(in_use <= 4, "{in_use} permits are in use");
                tokio::time::sleep(ms(1)).await;
                used.fetch_sub(weight, Ordering::SeqCst);
                guard.release().await.unwrap();
            }
        }));
    }
    for worker in workers {
        worker.await.unwrap();
    }
    assert_eq!(setting.at(&key).get(&key), None);
    assert_all_keys_expire(setting, &key);
}

/// No limit is stored, so two limits can meet, as during a rollout.
pub(crate) async fn the_smallest_limit_counts(setting: &Setting) {
    let (key, mutex) = (random_key(), client(setting).await);
    let (low, high) = (permits(&mutex, 1, 2), permits(&mutex, 1, 4));
    let too_many = permits(&mutex, 5, 4).acquire(&key).await;
    assert!(matches!(too_many, Err(Error::Config { .. })), "{too_many:?}");

    let old = low.clone().with_label("old").acquire(&key).await.unwrap();
    let new = high.clone().with_label("new").acquire(&key).await.unwrap();
    assert!(is_refused(&high, &key).await, "a holder's limit is 2");
    let newcomer = client(setting).await.with_limit(2);
    assert!(is_refused(&newcomer, &key).await, "a new client does not refill the semaphore");
    let shares = mutex.inspect(&key).await.shares.unwrap();
    assert_eq!((shares.count, shares.permits, shares.limit), (2, 2, Some(2)));
    for (guard, label) in [(&old, "old"), (&new, "new")] {
        let holder = shares.holders.iter().find(|holder| holder.value == guard.value()).unwrap();
        assert_eq!(
            (holder.label.as_deref(), holder.fence),
            (Some(label), Some(guard.fence().unwrap()))
        );
    }
    assert_all_keys_expire(setting, &key);

    // The higher limit applies once the last holder with the lower one has left.
    old.release().await.unwrap();
    let heavy = permits(&mutex, 2, 4).acquire(&key).await.unwrap();
    assert!(is_refused(&low, &key).await, "the newcomer's own limit is 2");
    assert!(is_refused(&permits(&mutex, 2, 4), &key).await, "only one permit is free");
    let last = high.try_acquire(&key).await.unwrap().unwrap();
    assert_eq!(usage(&mutex, &key).await, (3, 4, 0));

    // The lower limit evicts nobody, and applies once enough holders have left.
    let lowered = enqueue(setting, &low, &key).await;
    heavy.release().await.unwrap();
    assert_eq!(usage(&mutex, &key).await, (2, 2, 1));
    last.release().await.unwrap();
    release_all([lowered.await, new]).await;
}

pub(crate) async fn light_waiters_do_not_overtake_a_heavy_one(setting: &Setting) {
    let (key, mutex) = (random_key(), client(setting).await);
    let (light, other_light) = (permits(&mutex, 1, 3), client(setting).await.with_limit(3));
    let holder = light.acquire(&key).await.unwrap();
    let heavy = enqueue(setting, &permits(&mutex, 3, 3), &key).await;
    assert!(is_refused(&light, &key).await, "two permits are free, but a waiter comes first");
    let mut waiters = Vec::new();
    for mutex in [&light, &other_light, &light, &other_light] {
        waiters.push(enqueue(setting, mutex, &key).await);
    }
    assert_all_keys_expire(setting, &key);

    holder.release().await.unwrap();
    assert_eq!(usage(&mutex, &key).await, (1, 3, 4), "the release has handed the permits over");
    heavy.await.release().await.unwrap();
    assert_eq!(usage(&mutex, &key).await, (3, 3, 1));
    let mut fences = Vec::new();
    for waiter in waiters {
        let guard = waiter.await;
        fences.push(guard.fence().unwrap());
        guard.release().await.unwrap();
    }
    // A waiter that asks again gets a new fence, so only the last one's rank is certain.
    assert!(fences[3] > fences[0], "{fences:?}");
    fences.sort_unstable();
    fences.dedup();
    assert_eq!(fences.len(), 4, "each holder has its own fence");
}

pub(crate) async fn waiters_that_give_up_or_die_block_nobody(setting: &Setting) {
    let (key, mutex) = (random_key(), client(setting).await);
    let light = permits(&mutex, 1, 5);
    let mut guards = vec![light.acquire(&key).await.unwrap()];
    for impatient in [permits(&mutex, 5, 5), mutex.clone()] {
        // The light waiter has rechecked its position, and sleeps, when the other one gives up.
        let ahead = spawn_acquire(&impatient.with_block_time(ms(600)), &key);
        let has_queued = async || ahead.is_finished() || mutex.inspect(&key).await.waiting == 1;
        eventually("the impatient waiter has queued", has_queued).await;
        guards.push(light.acquire(&key).await.unwrap());
        assert!(ahead.await.unwrap().is_err());
        setting.until_waiting(&mutex, &key, 0).await;
    }

    // A killed process leaves queue entries whose channel has no subscriber.
    let (seen, queue) = (setting.at(&key), format!("redismutex:{{{key}}}:queue"));
    for token in ["writer", "~share:5:5:heavy", "~share:1:5:light"] {
        let entry = format!("60000 660000 {} redismutex:dead 1 {token}", token.len());
        assert_eq!(seen.cmd(&["ZADD", &queue, "1", &entry]).int(), Some(1));
    }
    guards.push(light.try_acquire(&key).await.unwrap().unwrap());
    assert_eq!(usage(&mutex, &key).await, (4, 4, 0));
    release_all(guards).await;
}

pub(crate) async fn readers_enter_together_and_do_not_starve_a_writer(setting: &Setting) {
    let (key, writer) = (random_key(), client(setting).await);
    let (reader, other_reader) = (writer.clone().shared(), client(setting).await.shared());
    let first_writer = writer.acquire(&key).await.unwrap();
    assert!(is_refused(&reader, &key).await);
    let mut waiters = Vec::new();
    for mutex in [&reader, &other_reader, &reader] {
        waiters.push(enqueue(setting, mutex, &key).await);
    }
    let second_writer = enqueue(setting, &writer, &key).await;
    let late_reader = enqueue(setting, &other_reader, &key).await;

    let first_fence = first_writer.fence().unwrap();
    first_writer.release().await.unwrap();
    let mut readers = Vec::new();
    for waiter in waiters {
        readers.push(waiter.await);
    }
    assert_eq!(usage(&writer, &key).await, (3, 3, 2));
    assert!(is_refused(&reader, &key).await, "a new reader does not pass the waiting writer");
    let read_fences: Vec<_> = readers.iter().map(|it| it.fence().unwrap()).collect();
    for guard in readers {
        assert_eq!(writer.inspect(&key).await.waiting, 2, "the writer waits for every reader");
        guard.release().await.unwrap();
    }

    let second_writer = second_writer.await;
    assert!(
        read_fences
            .iter()
            .all(|fence| first_fence < *fence && *fence < second_writer.fence().unwrap())
    );
    assert_eq!(usage(&writer, &key).await, (0, 0, 1), "no earlier reader is left on record");
    second_writer.release().await.unwrap();
    let late_reader = late_reader.await;
    assert!(is_refused(&writer, &key).await, "a reader's own client cannot write either");
    late_reader.release().await.unwrap();
}

/// Has the share of `guard` expire after `lease`, as if its holder had died.
async fn let_expire(mutex: &AnyMutex, key: &str, guard: &mut AnyGuard, lease: Duration) {
    let mut shortened = guard.extend(lease).await;
    // In a stall, the guard's new lease can end before the request is sent. The old one then stays.
    if matches!(shortened, Err(Error::Lost { .. })) {
        shortened = mutex.extend_by_token(key, guard.value(), lease).await;
    }
    assert!(matches!(shortened, Ok(()) | Err(Error::Lost { .. })), "{shortened:?}");
}

pub(crate) async fn each_share_has_its_own_lease(setting: &Setting) {
    let (key, mutex) = (random_key(), client(setting).await);
    let (light, heavy) = (permits(&mutex, 1, 3), permits(&mutex, 2, 3));
    let mut survivor = light.acquire(&key).await.unwrap();
    // To the server, a holder that neither renews nor releases is dead.
    let mut dead = heavy.acquire(&key).await.unwrap();
    let_expire(&mutex, &key, &mut dead, ms(300)).await;
    let mut heir = heavy.acquire(&key).await.unwrap();
    assert!(!dead.is_valid() && dead.lost_within(PATIENCE).await);
    assert!(survivor.is_valid() && heir.fence().unwrap() > dead.fence().unwrap());
    assert!(matches!(dead.release().await, Err(Error::Lost { .. })));
    assert!(is_refused(&light, &key).await, "the late release has freed no permit");

    // An adopted share keeps its permits, and its giver alone loses.
    let mut adopted = mutex.adopt(&key, heir.value()).await.unwrap();
    assert!(matches!(heir.extend(LONG_LEASE).await, Err(Error::Lost { .. })));
    survivor.extend(LONG_LEASE).await.unwrap();
    assert_eq!(usage(&mutex, &key).await, (2, 3, 0));

    // A forced release ends all shares, and they do not count in the next group.
    assert!(mutex.release_by_force(&key).await);
    let next = [light.acquire(&key).await.unwrap(), heavy.acquire(&key).await.unwrap()];
    for guard in [&mut survivor, &mut adopted] {
        assert!(matches!(guard.extend(LONG_LEASE).await, Err(Error::Lost { .. })));
        assert!(!guard.is_valid());
    }
    release_all(next).await;

    // A writer that waits for a long lease is told when only a dead reader's short one is left.
    let reader = mutex.clone().shared();
    let [long, mut dead] =
        [reader.acquire(&key).await.unwrap(), reader.acquire(&key).await.unwrap()];
    let writer = enqueue(setting, &mutex, &key).await;
    let_expire(&mutex, &key, &mut dead, ms(600)).await;
    long.release().await.unwrap();
    let writer = writer.await;
    assert!(!dead.is_valid());
    writer.release().await.unwrap();
}

pub(crate) async fn waiters_do_not_poll_while_shares_are_renewed(setting: &Setting) {
    let (key, mutex) = (random_key(), client(setting).await);
    let semaphore = permits(&mutex, 1, 2);
    let renewing = semaphore.clone().with_expiry(RENEWED_LEASE).with_renew(true);
    let holders = [semaphore.acquire(&key).await.unwrap(), renewing.acquire(&key).await.unwrap()];
    let labels = ["waiting-writer", "waiting-share"];
    let writer = enqueue(setting, &mutex.with_label(labels[0]), &key).await;
    let share = enqueue(setting, &semaphore.with_label(labels[1]), &key).await;

    let (seen, shares) = (setting.at(&key), format!("redismutex:{{{key}}}:shares"));
    let lease_end = || seen.cmd(&["ZSCORE", &shares, holders[1].value()]).text().unwrap();
    let (monitor, begun, first_end) = (setting.at(&key).monitor(), Instant::now(), lease_end());
    let mut requests = Vec::new();
    while lease_end() == first_end {
        tokio::time::sleep(ms(50)).await;
    }
    let last = format!("{key}:end");
    seen.cmd(&["ECHO", &last]);
    let allowed = 3 + begun.elapsed().as_secs() / 2;
    while !requests.last().is_some_and(|line: &String| line.contains(&last)) {
        requests.extend(monitor.read(PATIENCE).unwrap().text().filter(|line| line.contains(&key)));
    }
    // A cluster has messages only with sharded Pub/Sub, which Redis 6.2 lacks.
    let must_poll =
        seen.cmd(&["CLUSTER", "INFO"]).text().is_some_and(|it| it.contains("cluster_state"))
            && seen.cmd(&["PUBSUB", "SHARDCHANNELS"]).is_error();
    for label in labels {
        let own = requests.iter().filter(|line| line.contains("\"EVAL") && line.contains(label));
        assert!(must_poll || own.count() as u64 <= allowed, "{label} polls: {requests:#?}");
    }
    release_all(holders).await;
    writer.await.release().await.unwrap();
    share.await.release().await.unwrap();
}

pub(crate) async fn plain_locks_and_shares_exclude_each_other(setting: &Setting) {
    let (key, reader) = (random_key(), client(setting).await.shared());
    let seen = setting.at(&key);
    let set_nx = || seen.cmd(&["SET", &key, "plain", "NX", "EX", "600"]).text().is_some();
    assert!(set_nx());
    assert!(is_refused(&reader, &key).await);
    let first = enqueue(setting, &reader, &key).await;
    let second = enqueue(setting, &reader, &key).await;
    // A plain lock is released by DEL, which tells nobody.
    seen.del(&key);
    for guard in [first.await, second.await] {
        assert!(!set_nx());
        guard.release().await.unwrap();
    }
    let sole = reader.acquire(&key).await.unwrap();
    assert!(!set_nx());
    sole.release().await.unwrap();
    assert!(set_nx());
}

pub(crate) async fn a_downgrade_admits_readers_and_no_writer(setting: &Setting) {
    let (key, writer) = (random_key(), client(setting).await);
    let guard = writer.acquire(&key).await.unwrap();
    let reader = enqueue(setting, &client(setting).await.shared(), &key).await;
    let next_writer = enqueue(setting, &writer, &key).await;

    let write_fence = guard.fence().unwrap();
    let mut downgraded = guard.downgrade().await.unwrap();
    assert!(downgraded.fence().unwrap() > write_fence);
    assert_eq!(usage(&writer, &key).await, (2, 2, 1));
    reader.await.release().await.unwrap();
    downgraded.extend(LONG_LEASE).await.unwrap();
    assert_eq!(usage(&writer, &key).await, (1, 1, 1));
    downgraded.release().await.unwrap();
    next_writer.await.release().await.unwrap();
}

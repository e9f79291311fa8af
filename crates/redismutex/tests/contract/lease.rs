//! Expiry, renewal, extension and release of a lease, and how a holder learns of a loss.

use crate::any_api::AnyGuard;
use crate::setting::{RENEWED_LEASE, Setting, eventually, ms, until_renewed};
use redismutex::Error;
use redismutex_testkit::{LONG_LEASE, PATIENCE, random_key};
use std::time::Instant;

fn is_lost<T>(outcome: &Result<T, Error>) -> bool {
    matches!(outcome, Err(Error::Lost { .. }))
}

pub(crate) async fn expiry_frees_the_lock_of_the_dead(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex_with(ms(400), PATIENCE).await);
    let began = Instant::now();
    mutex.acquire(&key).await.unwrap().leak();
    let next = mutex.with_expiry(LONG_LEASE).acquire(&key).await.unwrap();
    assert!(began.elapsed() >= ms(390), "the lease was kept: {:?}", began.elapsed());
    next.release().await.unwrap();
}

pub(crate) async fn expiry_of_the_url_is_the_default(setting: &Setting) {
    let of_url = setting.mutex_with_url_expiry(LONG_LEASE * 4);
    let in_code = of_url.clone().with_expiry(LONG_LEASE);
    for (mutex, lease) in [(of_url, LONG_LEASE * 4), (in_code, LONG_LEASE)] {
        let key = random_key();
        let guard = mutex.acquire(&key).await.unwrap();
        let left = ms(setting.at(&key).pttl(&key).try_into().unwrap());
        assert!(lease / 2 < left && left <= lease, "{left:?} of {lease:?}");
        guard.release().await.unwrap();
    }
}

pub(crate) async fn renewal_outlives_expiry(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex_with(RENEWED_LEASE, PATIENCE).await);
    let guard = mutex.acquire(&key).await.unwrap();
    let granted = Instant::now();
    until_renewed(|| guard.remaining()).await;
    let kept = async || {
        let age = granted.elapsed();
        age + ms(setting.at(&key).pttl(&key).try_into().unwrap()) > RENEWED_LEASE + ms(500)
    };
    eventually("the server keeps it beyond its expiry", kept).await;
    assert!(guard.is_valid());
    assert_eq!(setting.at(&key).get(&key), Some(guard.value().to_owned()));
    guard.release().await.unwrap();
    assert_eq!(setting.at(&key).get(&key), None);
}

pub(crate) async fn max_hold_ends_it(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex_with(ms(300), PATIENCE).await);
    let guard = mutex.clone().with_max_hold(ms(900)).acquire(&key).await.unwrap();

    assert!(guard.lost_within(PATIENCE).await);
    assert!(!guard.is_valid());
    eventually("the server forgets it", async || setting.at(&key).get(&key).is_none()).await;
    drop(guard);
    let limited = mutex.with_expiry(RENEWED_LEASE).with_max_hold(LONG_LEASE);
    let guard = limited.acquire(&key).await.unwrap();
    until_renewed(|| guard.remaining()).await;
}

pub(crate) async fn extend_replaces_and_never_adds(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex_with(LONG_LEASE / 2, PATIENCE).await);
    let mut guard = mutex.with_renew(false).acquire(&key).await.unwrap();
    guard.extend(LONG_LEASE).await.unwrap();
    assert!(
        guard.remaining() <= LONG_LEASE && guard.remaining() > LONG_LEASE / 2,
        "{:?}",
        guard.remaining()
    );
    guard.extend(ms(20_000)).await.unwrap();
    assert!(guard.remaining() <= ms(20_000));
    assert!((1..=20_000).contains(&setting.at(&key).pttl(&key)));
    assert!(matches!(guard.extend(ms(0)).await, Err(Error::Config { .. })));
    guard.release().await.unwrap();
}

pub(crate) async fn a_shorter_extension_is_not_undone_by_renewal(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    for _ in 0..5 {
        let mut guard = mutex.acquire(&key).await.unwrap();
        guard.extend(ms(30_000)).await.unwrap();
        tokio::time::sleep(ms(50)).await;
        let left = setting.at(&key).pttl(&key);
        assert!((1..=30_000).contains(&left), "{left} ms left");
        guard.release().await.unwrap();
    }
}

pub(crate) async fn extend_of_what_was_lost_is_refused(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    let mut guard = mutex.with_renew(false).acquire(&key).await.unwrap();
    setting.at(&key).del(&key);
    let extended = guard.extend(ms(5000)).await;
    assert!(is_lost(&extended), "{extended:?}");
    assert_eq!(setting.at(&key).get(&key), None, "never made anew");
    assert!(!guard.is_valid());
}

pub(crate) async fn release_of_what_was_lost_is_told(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    let guard = mutex.acquire(&key).await.unwrap();
    setting.at(&key).cmd(&["SET", &key, "another's", "PX", "60000"]);
    let released = guard.release().await;
    assert!(is_lost(&released), "{released:?}");
    assert_eq!(setting.at(&key).get(&key).as_deref(), Some("another's"), "and left alone");
}

pub(crate) async fn a_prefix_of_a_token_owns_nothing(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    let guard = mutex.acquire(&key).await.unwrap();
    for other in [guard.value()[..35].to_owned(), format!("{}0", guard.value()), String::new()] {
        setting.at(&key).cmd(&["SET", &key, &other, "PX", "60000"]);
        assert!(mutex.try_acquire(&key).await.unwrap().is_none(), "{other:?} is somebody's");
    }
    assert!(is_lost(&guard.release().await));
    assert!(setting.at(&key).get(&key).is_some());
}

pub(crate) async fn deleting_the_key_is_a_loss(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex_with(ms(600), PATIENCE).await);
    let guard = mutex.acquire(&key).await.unwrap();
    setting.at(&key).del(&key);
    assert!(guard.lost_within(PATIENCE).await);
    assert!(!guard.is_valid());
    assert!(is_lost(&guard.release().await));
}

pub(crate) async fn lost_comes_before_the_next_holder(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex_with(ms(500), PATIENCE).await);
    let first = mutex.clone().with_renew(false).acquire(&key).await.unwrap();
    let second = mutex.with_expiry(LONG_LEASE).acquire(&key).await.unwrap();
    assert!(!first.is_valid(), "two at once");
    assert!(first.lost_within(PATIENCE).await);
    assert!(second.fence().unwrap() > first.fence().unwrap());
    drop(first);
    assert_eq!(
        setting.at(&key).get(&key),
        Some(second.value().to_owned()),
        "the late release touched nothing"
    );
    second.release().await.unwrap();
}

pub(crate) async fn leak_leaves_it_to_the_expiry(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex_with(ms(500), PATIENCE).await);
    let begun = Instant::now();
    mutex.acquire(&key).await.unwrap().leak();
    eventually("it runs out", async || setting.at(&key).get(&key).is_none()).await;
    assert!(begun.elapsed() >= ms(490), "it was released after {:?}", begun.elapsed());
}

/// A queue may deliver a job twice, and its sender may go on by mistake.
pub(crate) async fn lock_is_handed_over_to_one(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    let giver = mutex.clone().with_expiry(RENEWED_LEASE).acquire(&key).await.unwrap();
    let value = giver.value().to_owned();
    let worker = mutex.adopt(&key, &value).await.unwrap();
    assert!(worker.fence().unwrap() > giver.fence().unwrap());
    let is_refused = async || is_lost(&mutex.adopt(&key, &value).await);
    assert!(is_refused().await);
    assert!(giver.lost_within(PATIENCE).await);
    assert!(is_lost(&giver.release().await));
    assert!(worker.is_valid());
    assert_eq!(setting.at(&key).get(&key), Some(worker.value().to_owned()));
    worker.release().await.unwrap();
    assert_eq!(setting.at(&key).get(&key), None);
    assert!(is_refused().await, "it never makes a lock that is gone");
}

pub(crate) async fn dropping_gives_back(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    drop(mutex.acquire(&key).await.unwrap());
    setting.until_released(&key).await;
}

pub(crate) async fn plain_locks_and_ours_exclude_each_other(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    let admin = setting.at(&key);
    let guard = mutex.acquire(&key).await.unwrap();
    assert_eq!(admin.cmd(&["SET", &key, "old", "NX", "EX", "7"]).text(), None, "refused");
    guard.release().await.unwrap();
    assert_eq!(admin.cmd(&["SET", &key, "old", "NX", "EX", "600"]).text().as_deref(), Some("OK"));
    assert!(mutex.try_acquire(&key).await.unwrap().is_none());
    let waiter = tokio::spawn({
        let (mutex, key) = (mutex.clone(), key.clone());
        async move { mutex.acquire(&key).await }
    });
    setting.until_waiting(&mutex, &key, 1).await;
    // An old process releases by DEL and tells nobody.
    admin.del(&key);
    let freed = Instant::now();
    waiter.await.unwrap().expect("noticed long before the old lease ends").release().await.unwrap();
    assert!(freed.elapsed() < PATIENCE / 2, "noticed only at the end of the wait");
}

pub(crate) async fn release_from_another_thread(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    let guard = mutex.acquire(&key).await.unwrap();
    std::thread::spawn(move || drop::<AnyGuard>(guard)).join().unwrap();
    setting.until_released(&key).await;
}

//! Locks without a guard, which are extended and released by their owner token.

use crate::setting::{Setting, eventually};
use redismutex::Error;
use redismutex_testkit::{LONG_LEASE, random_key};

fn is_lost(outcome: Result<(), Error>) -> bool {
    matches!(outcome, Err(Error::Lost { .. }))
}

pub(crate) async fn only_the_owner_token_extends_and_releases(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    let guard = mutex.acquire(&key).await.unwrap();
    let (token, seen) = (guard.value().to_owned(), setting.at(&key));
    guard.leak();
    let other = setting.mutex().await;
    for expiry in [LONG_LEASE * 4, LONG_LEASE * 2] {
        other.extend_by_token(&key, &token, expiry).await.unwrap();
        let lease = (expiry - LONG_LEASE).as_millis()..=expiry.as_millis();
        assert!(lease.contains(&seen.pttl(&key).try_into().unwrap()));
    }
    assert!(is_lost(other.extend_by_token(&key, &token[1..], LONG_LEASE).await));
    assert!(is_lost(other.release_by_token(&key, &token[1..]).await));
    let too_short = other.extend_by_token(&key, &token, std::time::Duration::ZERO).await;
    assert!(matches!(too_short, Err(Error::Config { .. })));
    assert!(matches!(other.release_by_token(&key, "").await, Err(Error::Config { .. })));
    assert_eq!(seen.get(&key), Some(token.clone()));

    other.release_by_token(&key, &token).await.unwrap();
    assert!(is_lost(other.extend_by_token(&key, &token, LONG_LEASE).await));
    assert_eq!(seen.get(&key), None);
}

pub(crate) async fn release_by_token_hands_the_lock_on(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    let guard = mutex.acquire(&key).await.unwrap();
    let token = guard.value().to_owned();
    guard.leak();
    let waiter = tokio::spawn({
        let (key, mutex) = (key.clone(), setting.mutex().await);
        async move { mutex.acquire(&key).await }
    });
    setting.until_waiting(&mutex, &key, 1).await;
    mutex.release_by_token(&key, &token).await.unwrap();
    eventually("the waiter has the lock", async || waiter.is_finished()).await;
    waiter.await.unwrap().unwrap().release().await.unwrap();
}

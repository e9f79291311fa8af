//! `min_hold`: a lock ends no sooner than this after its caller got it.

use crate::any_api::AnyMutex;
use crate::setting::{Setting, eventually, ms};
use redismutex_testkit::{LONG_LEASE, PATIENCE, random_key};
use std::time::Instant;

pub(crate) async fn early_release_or_drop_keeps_the_key_for_min_hold(setting: &Setting) {
    let mutex = setting.mutex_with(LONG_LEASE * 100, PATIENCE).await;
    for is_dropped in [false, true] {
        let key = random_key();
        let guard = mutex.clone().with_min_hold(LONG_LEASE * 10).acquire(&key).await.unwrap();
        if is_dropped {
            drop(guard);
        } else {
            guard.release().await.unwrap();
        }
        let is_kept = async || (300_000..=600_001).contains(&setting.at(&key).pttl(&key));
        eventually("the lease is the rest of min_hold", is_kept).await;
    }

    let (key, begun) = (random_key(), Instant::now());
    mutex.clone().with_min_hold(ms(300)).acquire(&key).await.unwrap().release().await.unwrap();
    mutex.acquire(&key).await.unwrap().release().await.unwrap();
    assert!(begun.elapsed() >= ms(300));
}

pub(crate) async fn refund_lets_a_release_or_drop_free_the_key(setting: &Setting) {
    let mutex = setting.mutex().await.with_min_hold(LONG_LEASE * 10);
    for is_dropped in [false, true] {
        let key = random_key();
        let guard = mutex.acquire(&key).await.unwrap();
        guard.refund();
        assert!(mutex.try_acquire(&key).await.unwrap().is_none(), "a refund does not release");
        if is_dropped {
            drop(guard);
        } else {
            guard.release().await.unwrap();
        }
        setting.until_released(&key).await;
    }

    let keys = [random_key(), random_key()];
    match &mutex {
        AnyMutex::Async(mutex) => mutex.acquire_all(&keys).await.unwrap().refund(),
        AnyMutex::Blocking(mutex) => {
            tokio::task::block_in_place(|| mutex.acquire_all(&keys).unwrap().refund());
        }
    }
    for key in &keys {
        setting.until_released(key).await;
    }
}

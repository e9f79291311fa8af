//! Fencing tokens.

use crate::setting::Setting;
use redismutex_testkit::{LONG_LEASE, random_key};

pub(crate) async fn fences_grow(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    let mut last = None;
    for turn in 0..20 {
        let guard = mutex.acquire(&key).await.unwrap();
        assert!(
            Some(guard.fence().unwrap()) > last,
            "turn {turn}: {:?} after {last:?}",
            guard.fence().unwrap()
        );
        last = Some(guard.fence().unwrap());
        if turn % 2 == 0 { guard.release().await.unwrap() } else { drop(guard) }
    }
}

/// What FLUSHALL does to one lock, without harming the other tests' keys.
pub(crate) async fn fences_grow_after_flushall(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    let guard = mutex.acquire(&key).await.unwrap();
    let before = guard.fence().unwrap();
    for name in setting.at(&key).keys_matching(&format!("*{key}*")) {
        setting.at(&key).del(&name);
    }
    let next = mutex.with_block_time(LONG_LEASE / 2).acquire(&key).await.unwrap();
    assert!(next.fence().unwrap() > before, "{:?} after {before:?}", next.fence().unwrap());
    drop(guard);
}

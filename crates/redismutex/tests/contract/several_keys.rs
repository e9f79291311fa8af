//! Acquiring several keys at once.

use crate::setting::{Setting, ms};
use redismutex::Error;
use redismutex_testkit::{LONG_LEASE, random_key};

/// The keys are random, so in a cluster they are in different slots.
pub(crate) async fn all_keys_are_taken_or_none(setting: &Setting) {
    let mut keys: Vec<_> = (0..3).map(|_| random_key()).collect();
    keys.sort();
    let mutex = setting.mutex_with(LONG_LEASE, LONG_LEASE / 2).await;
    let holder = mutex.acquire(&keys[1]).await.unwrap();
    let failed = mutex.clone().with_block_time(ms(100)).acquire_all(keys.clone()).await;
    assert!(
        matches!(failed, Err(Error::BlockTimeExceeded { .. } | Error::Unavailable { .. })),
        "{failed:?}"
    );
    for key in [&keys[0], &keys[2]] {
        setting.until_released(key).await;
    }
    holder.release().await.unwrap();

    // Opposite orders do not deadlock, and a repeated key counts once.
    let workers = [[0, 1, 2, 0], [2, 1, 0, 2]].map(|order| {
        let (mutex, keys) = (mutex.clone(), keys.clone());
        let (wanted, seen) = (order.map(|at| keys[at].clone()), setting.at(&keys[1]));
        tokio::spawn(async move {
            for _ in 0..3 {
                let guards = mutex.acquire_all(wanted.to_vec()).await.unwrap();
                assert_eq!(guards.len(), 3);
                assert_eq!(seen.get(&keys[1]), Some(guards[1].value().to_owned()));
                for guard in guards {
                    guard.release().await.unwrap();
                }
            }
        })
    });
    for worker in workers {
        worker.await.unwrap();
    }
}

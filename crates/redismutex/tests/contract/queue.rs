//! Mutual exclusion, `block_time`, and the order in which waiters get the lock.

use crate::setting::{RENEWED_LEASE, Setting, eventually, ms};
use redismutex::Error;
use redismutex_testkit::{LONG_LEASE, PATIENCE, random_key};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

pub(crate) async fn one_at_a_time(setting: &Setting) {
    let key = random_key();
    let inside = Arc::new(AtomicU32::new(0));
    let mut workers = Vec::new();
    for _ in 0..6 {
        let (mutex, key, inside) = (setting.mutex().await, key.clone(), inside.clone());
        workers.push(tokio::spawn(async move {
            for _ in 0..20 {
                let guard = mutex.acquire(&key).await.unwrap();
                assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "somebody was inside");
                tokio::task::yield_now().await;
                inside.fetch_sub(1, Ordering::SeqCst);
                guard.release().await.unwrap();
            }
        }));
    }
    for worker in workers {
        worker.await.unwrap();
    }
}

pub(crate) async fn first_come_first_served(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    let guard = mutex.acquire(&key).await.unwrap();
    let order = Arc::new(std::sync::Mutex::new(Vec::new()));
    let mut waiters = Vec::new();
    for number in 0..6 {
        // Every other one waits in a process of its own, as far as the server can tell.
        let mutex = if number % 2 == 0 { mutex.clone() } else { setting.mutex().await };
        let (key, order) = (key.clone(), order.clone());
        waiters.push(tokio::spawn({
            let mutex = mutex.clone();
            let key = key.clone();
            async move {
                let guard = mutex.acquire(&key).await.unwrap();
                order.lock().unwrap().push(number);
                guard.release().await.unwrap();
            }
        }));
        setting.until_waiting(&mutex, &key, number + 1).await;
    }
    guard.release().await.unwrap();
    for waiter in waiters {
        waiter.await.unwrap();
    }
    assert_eq!(*order.lock().unwrap(), [0, 1, 2, 3, 4, 5]);
}

pub(crate) async fn a_try_does_not_overtake_the_queue(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    // The waiter looks again when this lease would have ended.
    let guard = mutex.clone().with_expiry(RENEWED_LEASE).acquire(&key).await.unwrap();
    let waiter = tokio::spawn({
        let (mutex, key) = (mutex.clone(), key.clone());
        async move { mutex.acquire(&key).await }
    });
    setting.until_waiting(&mutex, &key, 1).await;
    assert!(mutex.try_acquire(&key).await.unwrap().is_none());
    // The holder's record is gone, as if it had run out; the place in the queue is not.
    setting.at(&key).del(&key);
    assert!(mutex.try_acquire(&key).await.unwrap().is_none(), "a waiter comes first");
    waiter.await.unwrap().unwrap().release().await.unwrap();
    drop(guard);
}

pub(crate) async fn block_time_zero_tries_once(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex_with(LONG_LEASE, Duration::ZERO).await);
    let guard = mutex.acquire(&key).await.expect("a free lock");
    assert!(matches!(mutex.acquire(&key).await, Err(Error::BlockTimeExceeded { .. })));
    guard.release().await.unwrap();
}

pub(crate) async fn block_time_is_kept(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex_with(LONG_LEASE, ms(300)).await);
    let guard = mutex.clone().with_block_time(PATIENCE).acquire(&key).await.unwrap();
    let started = Instant::now();
    let error = mutex.acquire(&key).await.unwrap_err();
    assert!(started.elapsed() >= ms(300), "{:?}", started.elapsed());
    assert!(error.to_string().contains(&key), "{error}");
    assert!(
        matches!(error, Error::BlockTimeExceeded { waited, .. } if waited >= ms(300)),
        "{error:?}"
    );
    setting.until_waiting(&mutex, &key, 0).await;
    guard.release().await.unwrap();
}

pub(crate) async fn settings_of_one_call_site_are_its_own(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    let too_brief = mutex.clone().with_expiry(ms(1)).acquire(&key).await;
    assert!(matches!(too_brief, Err(Error::Config { .. })), "each value is checked");
    let unrenewed = mutex.clone().with_expiry(ms(20_000)).with_renew(false).acquire(&key).await;
    unrenewed
        .expect("a lease may be shorter than the longest wait for it")
        .release()
        .await
        .unwrap();
    let brief = mutex.clone().with_block_time(ms(200)).with_expiry(ms(20_000));
    let guard = brief.clone().with_block_time(PATIENCE).acquire(&key).await.unwrap();
    assert!(guard.remaining() <= ms(20_000));
    guard.release().await.unwrap();
    let guard = mutex.acquire(&key).await.unwrap();
    assert!(guard.remaining() > ms(20_000));
    assert!(matches!(brief.acquire(&key).await, Err(Error::BlockTimeExceeded { .. })));
    guard.release().await.unwrap();
}

pub(crate) async fn the_next_has_it_when_release_returns(setting: &Setting) {
    let (key, mutex) = (random_key(), setting.mutex().await);
    let guard = mutex.acquire(&key).await.unwrap();
    let waiter = tokio::spawn({
        let (mutex, key) = (setting.mutex().await, key.clone());
        async move { mutex.acquire(&key).await.unwrap() }
    });
    setting.until_waiting(&mutex, &key, 1).await;
    let before = guard.value().to_owned();
    guard.release().await.unwrap();
    let record = setting.at(&key).get(&key).expect("never free in between");
    assert_ne!(record, before);
    let next = waiter.await.unwrap();
    assert_eq!(next.value(), record);
    next.release().await.unwrap();
}

pub(crate) async fn many_keys_share_one_connection(setting: &Setting) {
    let name = random_key();
    let mutex = setting.mutex().await;
    let before = setting.at(&name).client_count();
    let mut guards = Vec::new();
    for number in 0..50 {
        guards.push(mutex.acquire(format!("{name}:{number}")).await.unwrap());
    }
    let waiters: Vec<_> = (0..20)
        .map(|number| {
            let (mutex, key) = (mutex.clone(), format!("{name}:{number}"));
            tokio::spawn(async move { mutex.acquire(&key).await.unwrap().release().await.unwrap() })
        })
        .collect();
    setting.until_waiting(&mutex, &format!("{name}:19"), 1).await;
    // Other tests come and go on the same server: only a connection for each key or waiter stays.
    let are_few = async || setting.at(&name).client_count() < before + 20;
    eventually("no connection for each waiter", are_few).await;
    for guard in guards {
        guard.release().await.unwrap();
    }
    for waiter in waiters {
        waiter.await.unwrap();
    }
}

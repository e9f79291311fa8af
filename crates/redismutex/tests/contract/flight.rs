//! Single flight: one caller computes a result for all.

use crate::setting::Setting;
use redismutex::Error;
use redismutex_testkit::{LONG_LEASE, random_key};

/// Each caller would compute its own number, so equal results show that only one has computed.
pub(crate) async fn one_caller_computes_for_all(setting: &Setting) {
    let client = async || setting.mutex_with(LONG_LEASE, LONG_LEASE / 2).await;
    let (key, mutex) = (random_key(), client().await);
    if setting.is_quorum() {
        let error = mutex.get_or_compute(key, 0).await.unwrap_err();
        assert!(matches!(error, Error::Config { .. }) && error.to_string().contains("quorum"));
        return;
    }
    // The lock keeps the callers waiting until all have queued.
    let guard = mutex.acquire(&key).await.unwrap();
    let mut callers = Vec::new();
    for number in 1..=3 {
        let (caller, own_key) = (client().await, key.clone());
        callers.push(tokio::spawn(async move { caller.get_or_compute(own_key, number).await }));
        setting.until_waiting(&mutex, &key, number.into()).await;
    }
    guard.release().await.unwrap();
    for caller in callers {
        assert_eq!(caller.await.unwrap().unwrap(), [3], "the newest caller computes");
    }
    assert_eq!(mutex.get_or_compute(key.clone(), 4).await.unwrap(), [3], "the result is kept");
    let seen = setting.at(&key);
    assert_eq!(seen.get(&key), None);
    for name in seen.keys_matching(&format!("*{key}*")) {
        assert_ne!(seen.pttl(&name), -1, "{name} never expires");
    }
}

//! The options change the mutex for this function only.

use crate::{AppError, Bench};
use redismutex::{Error, Inspection, RedisMutex, with_redismutex};
use redismutex_testkit::PATIENCE;
use std::time::{Duration, Instant};

#[with_redismutex(
    mutex,
    key = "all",
    block_time = PATIENCE,
    delay = Duration::from_millis(100),
    expiry = expiry,
    renew = !once,
    max_hold = Duration::from_secs(60),
    label = format!("job {job}"),
)]
async fn inspected(
    mutex: &RedisMutex,
    expiry: Duration,
    once: bool,
    job: u32,
) -> Result<Inspection, Error> {
    mutex.inspect("all").await
}

#[tokio::test]
async fn the_grant_is_as_the_options_say() {
    let Bench { mutex, .. } = &Bench::new().await;
    let seen = inspected(mutex, Duration::from_secs(30), false, 12).await.unwrap();
    let holder = seen.holder.unwrap();
    assert_eq!(holder.label.as_deref(), Some("job 12"));
    assert!(holder.remaining.unwrap() <= Duration::from_secs(30), "{holder:?}");
}

#[with_redismutex(
    mutex,
    key = "brief",
    renew = false,
    expiry = Duration::from_millis(300),
    block_time = PATIENCE,
    delay = Duration::from_millis(50)
)]
async fn overlong(mutex: &RedisMutex) -> Result<(), AppError> {
    tokio::time::sleep(PATIENCE).await;
    Ok(())
}

#[tokio::test]
async fn the_body_is_dropped_when_the_lock_is_lost() {
    let Bench { mutex, .. } = &Bench::new().await;
    let begun = Instant::now();
    let lost = overlong(mutex).await;
    assert!(matches!(lost, Err(AppError::Lock(Error::Lost { .. }))), "{lost:?}");
    assert!(begun.elapsed() < PATIENCE / 2);
}

#[with_redismutex(mutex, key = "odd", expiry = Duration::from_millis(1))]
async fn too_brief(mutex: &RedisMutex) -> Result<(), Error> {
    unreachable!("no lease is that short");
}

#[tokio::test]
async fn impossible_settings_are_refused_before_the_body() {
    let Bench { mutex, .. } = &Bench::new().await;
    assert!(matches!(too_brief(mutex).await, Err(Error::Config { .. })));
}

#[with_redismutex(mutex, key = "api", limit = 5, permits = permits)]
async fn with_permits(mutex: &RedisMutex, permits: u32) -> Result<Inspection, Error> {
    mutex.inspect("api").await
}

#[with_redismutex(mutex, key = "page", shared, expiry = Duration::from_secs(30))]
async fn reading(mutex: &RedisMutex) -> Result<bool, Error> {
    Ok(mutex.clone().shared().try_acquire("page").await?.is_some())
}

#[with_redismutex(mutex, key = "draft", shared = !writes)]
async fn editing(mutex: &RedisMutex, writes: bool) -> Result<bool, Error> {
    Ok(mutex.inspect("draft").await?.shares.is_some())
}

#[tokio::test]
async fn options_make_the_lock_a_semaphore_or_a_read_lock() {
    let Bench { mutex, .. } = &Bench::new().await;
    let shares = with_permits(mutex, 2).await.unwrap().shares.unwrap();
    assert_eq!((shares.permits, shares.limit), (2, Some(5)));
    assert!(matches!(with_permits(mutex, 6).await, Err(Error::Config { .. })));
    assert!(reading(mutex).await.unwrap());
    assert!(editing(mutex, false).await.unwrap());
    assert!(!editing(&mutex.clone().shared(), true).await.unwrap());
}

#[with_redismutex(mutex, key = "rate", min_hold = Duration::from_secs(600))]
async fn limited(mutex: &RedisMutex) -> Result<(), Error> {
    Ok(())
}

#[tokio::test]
async fn min_hold_keeps_the_lock_after_the_call() {
    let Bench { mutex, .. } = &Bench::new().await;
    limited(mutex).await.unwrap();
    assert!(mutex.holder("rate").await.unwrap().is_some());
}

#[with_redismutex(mutex, key = "plain", block_time = PATIENCE)]
async fn without_expiry(mutex: &RedisMutex) -> Result<Inspection, Error> {
    mutex.inspect("plain").await
}

#[tokio::test]
async fn expiry_of_the_url_counts_unless_an_option_names_one() {
    let server = redismutex_testkit::Server::start();
    let mutex = RedisMutex::builder(server.url() + "&expiry=10min").build().unwrap();
    let lease = |seen: Inspection| seen.holder.unwrap().remaining.unwrap();
    let named = Duration::from_secs(30);
    assert!(lease(without_expiry(&mutex).await.unwrap()) > 10 * named);
    assert!(lease(inspected(&mutex, named, false, 1).await.unwrap()) <= named);
}

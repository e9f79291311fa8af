//! `lease = name` gives the body the lease of its own grant.

use crate::{AppError, Bench};
use redismutex::{Error, Lease, RedisMutex, blocking, with_redismutex};
use std::pin::Pin;

#[with_redismutex(mutex, key = "user:{guard}", lease = held)]
async fn awaited(mutex: &RedisMutex, guard: &str) -> Result<Lease, AppError> {
    let holder = mutex.holder(format!("user:{guard}")).await?.unwrap();
    assert!(held.is_valid() && held.fence() == holder.fence);
    Ok(held)
}

/// The shape that `async_trait` generates.
#[with_redismutex(mutex, key = "boxed", lease = key)]
fn boxed(mutex: RedisMutex) -> Pin<Box<dyn Future<Output = Result<Lease, AppError>> + Send>> {
    Box::pin(async move { Ok(key) })
}

#[with_redismutex(mutex, lease = lease, key = "blocked")]
fn blocked(mutex: &blocking::RedisMutex) -> Result<Lease, Error> {
    assert!(lease.is_valid() && lease.fence() == mutex.holder("blocked")?.unwrap().fence);
    Ok(lease)
}

#[tokio::test]
async fn async_body_gets_its_fence() {
    let Bench { mutex, .. } = &Bench::new().await;
    let (moved, boxed) = (mutex.clone(), boxed(mutex.clone()));
    let spawned = tokio::spawn(async move { awaited(&moved, "7").await });
    for lease in [spawned.await.unwrap().unwrap(), boxed.await.unwrap()] {
        assert!(lease.fence().is_some() && !lease.is_valid() && lease.loss().is_none());
    }
}

#[test]
fn blocking_body_gets_its_fence() {
    let (mutex, _admin, _server) = Bench::blocking();
    assert!(blocked(&mutex).unwrap().fence().is_some());
}

//! A user's crate that calls the main methods of the library. It is compiled but never run.

use redismutex::{Error, Once, RedisMutex, blocking};
use std::pin::Pin;
use std::time::Duration;

const TTL: Duration = Duration::from_secs(1);

/// The `dyn Future` makes the compiler generate the code that polls.
pub fn async_api() -> Pin<Box<dyn Future<Output = Result<(), Error>>>> {
    Box::pin(async move {
        let mutex = RedisMutex::connect("url").await?;
        let mut guard = mutex.acquire("key").await?;
        guard.extend(TTL).await?;
        guard.release().await?;
        drop(mutex.try_acquire("key").await?);
        drop(mutex.acquire("key").await?.downgrade().await);
        drop(mutex.adopt("key", "token").await?);
        mutex.acquire_all(["a", "b"]).await?.release().await?;
        mutex.with("key", async || ()).await?;
        mutex.get_or_compute("key", TTL, async || "result").await?;
        mutex.lead("key", |_| async {}).await?;
        if let Once::Run(turn) = mutex.once("key", TTL).await? {
            turn.finish(0).await?;
        }
        mutex.inspect("key").await?;
        mutex.inspect_all(&["a", "b"]).await?;
        mutex.next_holder("key", None).await?;
        mutex.invalidate("key").await?;
        mutex.release_by_force("key").await?;
        mutex.flush().await;
        Ok(())
    })
}

pub fn blocking_api() -> Result<(), Error> {
    let mutex = blocking::RedisMutex::connect("url")?;
    let mut guard = mutex.acquire("key")?;
    guard.extend(TTL)?;
    guard.release()?;
    drop(mutex.try_acquire("key")?);
    mutex.acquire_all(["a", "b"])?.release()?;
    mutex.with("key", |_| ())?;
    mutex.get_or_compute("key", TTL, || "result")?;
    Ok(())
}

//! A holder that was paused past its lease cannot harm a store that checks fencing tokens.
//!
//! `cargo run --example fenced_write -- redis://localhost:6379/1`

use redismutex::{Error, Fence, RedisMutex};
use std::time::Duration;

/// A store that remembers the highest fence it has seen. `docs/concepts/transactions.md` does the
/// same with PostgreSQL and with Redis.
#[derive(Default)]
struct Store {
    highest: Option<Fence>,
    count: u64,
}

impl Store {
    /// A read records its fence too. Otherwise a late write could land between this read and the
    /// write that follows it, and would be lost.
    fn read(&mut self, fence: Fence) -> Option<u64> {
        self.admit(fence, "read").then_some(self.count)
    }

    fn write(&mut self, fence: Fence, count: u64) -> bool {
        let accepted = self.admit(fence, "write");
        if accepted {
            self.count = count;
        }
        accepted
    }

    fn admit(&mut self, fence: Fence, action: &str) -> bool {
        let accepted = self.highest.is_none_or(|highest| fence >= highest);
        if accepted {
            self.highest = Some(fence);
        }
        let verdict = if accepted { "accepted" } else { "refused" };
        println!("{verdict} a {action} under fence {fence}");
        accepted
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::args().nth(1).unwrap_or_else(|| "redis://localhost:6379/1".into());
    let lease = Duration::from_millis(300);
    let mutex = RedisMutex::builder(url).expiry(lease).renew(false).connect().await?;
    let mut store = Store::default();

    let paused = mutex.acquire("examples:fenced_write").await?;
    let stale = paused.fence().expect("the server allows scripts");
    let stale_count = store.read(stale).expect("no later holder has used the store");
    // What a long pause of the whole process looks like to everybody else.
    tokio::time::sleep(Duration::from_millis(400)).await;

    let present = mutex.acquire("examples:fenced_write").await?;
    let fence = present.fence().expect("the server allows scripts");
    let count = store.read(fence).expect("no later holder has used the store");
    assert!(!store.write(stale, stale_count + 1));
    assert!(store.write(fence, count + 10));
    assert_eq!(store.count, 10);
    present.release().await
}

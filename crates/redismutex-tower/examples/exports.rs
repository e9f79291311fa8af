//! A web service that exports the data of each user once at a time, on however many hosts it runs.
//!
//! ```sh
//! cargo run -p redismutex-tower --example exports -- redis://localhost:6379
//! curl -X POST localhost:3000/users/7/export & curl -i -X POST localhost:3000/users/7/export
//! ```

use axum::{Extension, Router, extract::Path, routing::post};
use redismutex::{Lease, RedisMutex};
use redismutex_tower::{LockKey, MutexLayer};
use std::time::Duration;

struct Export;

impl LockKey for Export {
    type Parts = Path<u64>;

    fn key(Path(user): &Path<u64>) -> String {
        format!("export:{user}")
    }
}

/// The layer holds the lock while this runs, and drops it at an `.await` if the lock is lost.
async fn export(Path(user): Path<u64>, Extension(lease): Extension<Lease>) -> String {
    tokio::time::sleep(Duration::from_secs(5)).await;
    format!("exported {user} under the fence {:?}\n", lease.fence())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).unwrap_or_else(|| "redis://localhost:6379".to_owned());
    let mutex = RedisMutex::connect(url).await?;
    let export = post(export).route_layer(MutexLayer::of::<Export, _>(mutex));
    let app = Router::new().route("/users/{user}/export", export);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    println!("http://{}", listener.local_addr()?);
    axum::serve(listener, app).await?;
    Ok(())
}

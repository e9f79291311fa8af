//! A service that allows five requests a second across all its processes, and serves every request
//! while Redis is unavailable.
//!
//! ```sh
//! REDIS_URL=redis://localhost:6379/1 cargo run -p redismutex-tower --example rate_limit 8000
//! ```

use axum::extract::Request;
use axum::http::StatusCode;
use axum::{Extension, Router, routing::get};
use redismutex::{Lease, RedisMutex};
use redismutex_tower::{MutexLayer, OnUnavailable};
use std::time::Duration;

async fn search(lease: Option<Extension<Lease>>) -> &'static str {
    if lease.is_some() { "within the limit" } else { "without the limit" }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let port: u16 = std::env::args().nth(1).ok_or("give the port to listen on")?.parse()?;
    // `build` does not connect, so the service also starts while Redis is down.
    let mutex = RedisMutex::builder(std::env::var("REDIS_URL")?).build()?;
    let rate = mutex.with_limit(5).with_min_hold(Duration::from_secs(1));
    let layer = MutexLayer::new(rate, |_: &Request| Some("rate:search".to_owned()))
        .busy_status(StatusCode::TOO_MANY_REQUESTS)
        .on_unavailable(OnUnavailable::Run);
    let app = Router::new().route("/search", get(search)).layer(layer);
    axum::serve(tokio::net::TcpListener::bind(("127.0.0.1", port)).await?, app).await?;
    Ok(())
}

//! A service for any number of replicas, with a locked route, a rate, a leader and a repeating job.
//! Start several, and stop them in any way:
//!
//! ```sh
//! REDIS_URL=redis://localhost:6379 PORT=3001 cargo run -p redismutex-tower --example service
//! curl -X POST localhost:3001/users/7/export & curl -i -X POST localhost:3001/users/7/export
//! curl -i -X POST localhost:3001/search
//! curl localhost:3001/role
//! ```

use axum::extract::{Path, Request, State};
use axum::routing::{get, post};
use axum::{Extension, Router, http::StatusCode};
use redismutex::{Error, Lease, RedisMutex};
use redismutex_tower::{LockKey, MutexLayer};
use std::time::{Duration, UNIX_EPOCH};
use std::{env, future::pending};
use tokio::net::TcpListener;
use tokio::sync::watch;

struct Export;

impl LockKey for Export {
    type Parts = Path<u64>;

    fn key(Path(user): &Path<u64>) -> String {
        format!("export:{user}")
    }
}

/// The layer holds the lock while this runs, and drops it at an `.await` if the lock is lost.
async fn export(Path(user): Path<u64>, Extension(lease): Extension<Lease>) -> String {
    format!("exported {user} under the fence {:?}\n", lease.fence())
}

/// Asks the lease, because a flag would be out of date after a pause of the process.
async fn role(State(term): State<watch::Receiver<Option<Lease>>>) -> String {
    match term.borrow().as_ref().filter(|lease| lease.is_valid()).and_then(Lease::fence) {
        Some(fence) => format!("leader {fence}\n"),
        None => "standby\n".to_owned(),
    }
}

async fn lead(mutex: RedisMutex, term: watch::Sender<Option<Lease>>) -> Result<(), Error> {
    let work = async move |lease| {
        term.send_replace(Some(lease));
        // A real leader consumes a queue here, and passes `lease.fence()` with each write.
        pending::<()>().await;
    };
    mutex.lead("leader", work).await
}

async fn report(mutex: RedisMutex) -> Result<(), Error> {
    let mut turns = mutex.repeat("report", Duration::from_secs(2));
    loop {
        let turn = turns.next().await?;
        let due = turn.due().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let job = async |_lease| {
            println!("report for {due}");
            Ok::<_, Error>(())
        };
        if let Err(error) = turn.try_run(job).await {
            eprintln!("the report has failed: {error}");
        }
    }
}

#[cfg(unix)]
fn shutdown_signal() -> std::io::Result<impl Future + Send> {
    let mut term = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    Ok(async move { term.recv().await })
}

#[cfg(not(unix))]
fn shutdown_signal() -> std::io::Result<impl Future + Send> {
    Ok(tokio::signal::ctrl_c())
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = env::var("REDIS_URL").unwrap_or_else(|_| "redis://localhost:6379".to_owned());
    let port: u16 = env::var("PORT").map_or(Ok(3000), |port| port.parse())?;
    let mutex = RedisMutex::builder(url).prefix("shop:").connect().await?;

    let export = post(export).route_layer(MutexLayer::of::<Export, _>(mutex.clone()));
    let five_in_30_s = mutex.clone().with_limit(5).with_min_hold(Duration::from_secs(30));
    let rate = MutexLayer::new(five_in_30_s, |_: &Request| Some("search".to_owned()));
    let rate = rate.busy_status(StatusCode::TOO_MANY_REQUESTS);
    let (term, last_term) = watch::channel(None);
    let app = Router::new()
        .route("/users/{user}/export", export)
        .route("/search", post(async || "found\n").route_layer(rate))
        .route("/role", get(role).with_state(last_term));

    let (listener, signal) = (TcpListener::bind(("127.0.0.1", port)).await?, shutdown_signal()?);
    println!("listening on {}", listener.local_addr()?);
    let mut tasks = tokio::task::JoinSet::new();
    let log = |ended: Result<(), Error>| eprintln!("a task has ended: {ended:?}");
    let (leading, reporting) = (lead(mutex.clone(), term), report(mutex.clone()));
    tasks.spawn(async move { log(leading.await) });
    tasks.spawn(async move { log(reporting.await) });
    // The leader resigns at the signal, and not when the last request has ended.
    let resign = async move {
        signal.await;
        tasks.shutdown().await;
    };
    axum::serve(listener, app).with_graceful_shutdown(resign).await?;
    mutex.flush().await;
    Ok(())
}

//! `lead`, `next_holder` and `flush`.

use crate::mutex;
use crate::support::{ms, release_requests};
use redismutex::blocking::interruptible;
use redismutex::{Error, Lease, RedisMutex};
use redismutex_testkit::proxy::Direction;
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, Server, eventually, patient};
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use tokio::time::timeout;

fn candidate(url: String) -> RedisMutex {
    // `lead` must wait and renew in spite of these settings.
    let builder = RedisMutex::builder(patient(url)).block_time(Duration::ZERO).renew(false);
    builder.expiry(LONG_LEASE).build().unwrap()
}

/// Leads for ever, and sends the lease of each term.
fn stand(mutex: &RedisMutex, terms: &UnboundedSender<Lease>) -> JoinHandle<Result<(), Error>> {
    let (mutex, terms) = (mutex.clone(), terms.clone());
    let work = async move |lease| {
        terms.send(lease).unwrap();
        pending::<()>().await;
    };
    tokio::spawn(async move { mutex.lead("k", work).await })
}

async fn next_term(terms: &mut UnboundedReceiver<Lease>) -> Lease {
    timeout(PATIENCE, terms.recv()).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn standby_leads_when_the_leader_resigns() {
    let server = Server::start();
    let (first, second) = (candidate(server.url()), candidate(server.url()));
    let (sender, mut terms) = unbounded_channel();
    let leader = stand(&first, &sender);
    let old = next_term(&mut terms).await;
    let _standby = stand(&second, &sender);
    eventually(|| server.admin().exists("redismutex:{k}:queue"));
    assert!(terms.is_empty());

    leader.abort();
    let new = next_term(&mut terms).await;
    assert!(!old.is_valid() && new.is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn leader_is_renewed_and_stands_again_after_a_loss() {
    let server = Server::start();
    let (sender, mut terms) = unbounded_channel();
    let _leader = stand(&candidate(server.url()).with_expiry(ms(3000)).with_prefix("a:"), &sender);
    let old = next_term(&mut terms).await;
    // Only a renewal notices this before the lease ends.
    server.admin().cmd(&["DEL", "a:k"]);
    let new = next_term(&mut terms).await;
    assert!(!old.is_valid() && new.is_valid());
    assert!(server.admin().exists("a:k"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn candidate_waits_for_a_server_that_is_absent_at_the_start() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    proxy.refuse();
    let mutex = candidate(proxy.url());
    let (sender, mut terms) = unbounded_channel();
    let _leader = stand(&mutex, &sender);
    eventually(|| mutex.wait_trouble("k").is_some());
    proxy.heal();
    assert!(next_term(&mut terms).await.is_valid());
}

#[tokio::test]
async fn lead_returns_the_value_of_its_work_and_releases() {
    let server = Server::start();
    let mutex = candidate(server.url());
    assert_eq!(mutex.lead("k", async |_| 7).await.unwrap(), 7);
    assert!(mutex.flush().await && !server.admin().exists("k"));
    assert!(matches!(mutex.lead("", async |_| 7).await, Err(Error::Config { .. })));
}

#[tokio::test]
async fn flush_tells_whether_the_releases_were_confirmed() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let mutex = candidate(proxy.bare_url());
    let (held, dropped) = (mutex.acquire("held").await.unwrap(), mutex.acquire("k").await.unwrap());
    proxy.blackhole(Direction::ToServer);
    drop(dropped);
    assert!(!mutex.flush().await);
    assert!(server.admin().exists("k"));

    proxy.heal();
    proxy.close_all();
    timeout(PATIENCE, async { while !mutex.flush().await {} }).await.unwrap();
    assert!(!server.admin().exists("k"));
    assert!(held.is_valid() && server.admin().exists("held"));
}

#[test]
fn stop_flag_ends_a_standby_but_not_the_release_of_a_leader() {
    static STOP: AtomicBool = AtomicBool::new(false);
    let stop = || STOP.load(Ordering::Relaxed);
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let leader = redismutex::blocking::RedisMutex::builder(proxy.url());
    let leader = leader.expiry(LONG_LEASE).wait_for_release(true).connect().unwrap();
    let led = interruptible(stop, || {
        leader.lead("k", |_| {
            let standby = mutex(&server);
            let standby = thread::spawn(move || interruptible(stop, || standby.lead("k", |_| ())));
            eventually(|| server.admin().exists("redismutex:{k}:queue"));
            STOP.store(true, Ordering::Relaxed);
            proxy.delay_all(ms(300));
            standby.join().unwrap()
        })
    });
    assert!(matches!(led, Ok(Err(Error::Interrupted))), "{led:?}");
    assert_eq!(proxy.requests_matching(&release_requests()).min(1), 1);
}

#[test]
fn next_holder_does_not_believe_one_poll_that_finds_the_lock_free() {
    let server = Server::start();
    let _leader = mutex(&server).acquire("k").unwrap();
    let proxy = Proxy::start(server.address());
    let follower = redismutex::blocking::RedisMutex::connect(proxy.url()).unwrap();
    let seen = follower.next_holder("k", None).unwrap();
    // As after a restart, before the leader has restored its lock.
    server.admin().del("k");
    proxy.clear_log();
    assert_eq!(follower.next_holder("k", seen.as_ref()).unwrap(), None);
    assert!(proxy.log().len() >= 2);
}

#[test]
fn next_holder_follows_the_leader() {
    let server = Server::start();
    let follower = mutex(&server).with_delay(ms(20)).with_prefix("a:");
    let first = mutex(&server).with_label("first").acquire("a:k").unwrap();
    let seen = follower.next_holder("k", None).unwrap().unwrap();
    assert_eq!(seen.label.as_deref(), Some("first"));

    thread::scope(|scope| {
        let following = scope.spawn(|| follower.next_holder("k", Some(&seen)));
        // The time left changes with each poll, but the holder does not.
        thread::sleep(ms(200));
        assert!(!following.is_finished());
        first.release().unwrap();
        assert_eq!(following.join().unwrap().unwrap(), None);
    });
    server.kill9();
    assert!(matches!(follower.next_holder("k", None), Err(Error::Unavailable { .. })));
}

#[tokio::test]
async fn leader_stands_again_after_an_error_of_its_work() {
    let (server, has_failed) = (Server::start(), AtomicBool::new(false));
    let work = || has_failed.fetch_not(Ordering::Relaxed).then_some(7).ok_or("it is down");
    let began = std::time::Instant::now();
    let mutex = candidate(server.url());
    assert_eq!(mutex.lead_with_retry("k", ms(300), async |_| work()).await.unwrap(), 7);
    let blocking = redismutex::blocking::RedisMutex::connect(server.url()).unwrap();
    assert_eq!(blocking.lead_with_retry("k", ms(300), |_| work()).unwrap(), 7);
    assert!(began.elapsed() >= ms(600) && !server.admin().exists("k"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn outage_of_a_repeating_job_shows_in_wait_trouble() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    proxy.refuse();
    let mutex = candidate(proxy.url());
    let mut turns = mutex.repeat("k", LONG_LEASE);
    let job = tokio::spawn(async move { (turns.next().await.unwrap(), turns) });
    eventually(|| mutex.wait_trouble("k").is_some());
    proxy.heal();
    let _running = job.await.unwrap();
    assert!(mutex.wait_trouble("k").is_none());
}

//! Many requests at once cost one upload of their script, and do not overflow the server's buffer.

use crate::support::ms;
use redismutex::RedisMutex;
use redismutex_testkit::proxy::Matcher;
use redismutex_testkit::{Cluster, LONG_LEASE, ManualSentinel, PATIENCE, Proxy, Server};
use tokio::task::JoinSet;

const MIB: usize = 1024 * 1024;

async fn connect(url: String) -> RedisMutex {
    let builder = RedisMutex::builder(url).expiry(LONG_LEASE).block_time(PATIENCE);
    builder.reply_timeout(PATIENCE).connect().await.unwrap()
}

#[tokio::test]
async fn one_of_many_requests_uploads_their_script() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let semaphore = connect(proxy.bare_url()).await.with_limit(1000);
    proxy.clear_log();
    proxy.delay_all(ms(50));
    let mut tries = JoinSet::new();
    for _ in 0..100 {
        let semaphore = semaphore.clone();
        tries.spawn(async move { semaphore.acquire("key").await.unwrap() });
    }
    let _guards = tries.join_all().await;
    let upload = |words: &[Vec<u8>]| words[0] == b"EVAL" && words[1].starts_with(b"-- share/acq");
    assert_eq!(proxy.requests_matching(&Matcher::test(upload)), 1);
}

#[tokio::test]
async fn first_lock_meets_no_missing_script_on_any_topology() {
    let [single, primary, first, second, third] = [(); 5].map(|()| Server::start());
    let (sentinel, cluster) = (ManualSentinel::start(primary.address()), Cluster::start());
    let quorum = RedisMutex::builder(first.url()).node(second.url()).node(third.url());
    for (builder, server) in [
        (RedisMutex::builder(single.url()), &single),
        (RedisMutex::builder(sentinel.url()), &primary),
        (RedisMutex::builder(cluster.url()), cluster.owner_of_key("key")),
        (quorum, &first),
    ] {
        let builder = builder.expiry(LONG_LEASE).block_time(PATIENCE).reply_timeout(PATIENCE);
        let mutex = builder.connect().await.unwrap();
        mutex.acquire("key").await.unwrap().release().await.unwrap();
        let missed = server.admin().info("errorstats", "errorstat_NOSCRIPT");
        assert_eq!(missed, None, "{}", mutex.address());
    }
}

/// Reads the results of `count` keys at once, and returns their lengths.
async fn read_together(mutex: &RedisMutex, count: usize) -> Vec<usize> {
    let mut reads = JoinSet::new();
    for number in 0..count {
        let mutex = mutex.clone();
        reads.spawn(async move {
            mutex.get_or_compute(number.to_string(), LONG_LEASE, async || "").await.unwrap().len()
        });
    }
    reads.join_all().await
}

fn store_results(server: &Server, count: usize, length: usize) {
    let (admin, record) = (server.admin(), format!("1 0 {}", "r".repeat(length)));
    for number in 0..count {
        admin.cmd(&["SET", &format!("redismutex:{{{number}}}:result"), &record]);
    }
}

/// A server closes a subscriber's connection at 32 MiB of unread replies.
#[tokio::test]
async fn process_that_has_waited_reads_many_large_results_on_one_connection() {
    for (count, length) in [(64, MIB), (3000, 15 * 1024)] {
        let server = Server::start();
        store_results(&server, count, length);
        let mutex = connect(server.url()).await;
        let _held = mutex.acquire("held").await.unwrap();
        mutex.clone().with_block_time(ms(300)).acquire("held").await.unwrap_err();
        assert_eq!(read_together(&mutex, count).await, vec![length; count]);
        let log = std::fs::read_to_string(server.dir().join("log")).unwrap();
        assert!(!log.contains("output buffer limits"), "{count} results of {length} bytes");
    }
}

#[tokio::test]
async fn reads_of_small_results_do_not_wait_for_each_other() {
    const READS: usize = 200;
    let server = Server::start();
    store_results(&server, READS, 100);
    let proxy = Proxy::start(server.address());
    let mutex = connect(proxy.bare_url()).await;
    read_together(&mutex, READS).await;
    proxy.clear_log();
    let paused = server.pause();
    let reading = tokio::spawn(async move { read_together(&mutex, READS).await });
    let until = std::time::Instant::now() + PATIENCE / 2;
    while proxy.requests_matching(&Matcher::command("EVALSHA")) < READS {
        assert!(std::time::Instant::now() < until, "some reads wait for a reply");
        tokio::time::sleep(ms(10)).await;
    }
    drop(paused);
    assert_eq!(reading.await.unwrap(), [100; READS]);
}

//! A server at `maxmemory` with `noeviction`: holders keep, finish and release their locks.

use redismutex::Once;
use redismutex_testkit::{LONG_LEASE, RENEWED_LEASE, Server, eventually, next_renewal};
use std::time::Duration;

/// The connection for renewals opens after the servers are full, and asks `check_era` first.
#[test]
fn holder_keeps_its_lock_on_full_servers_that_vote() {
    let servers = [(); 3].map(|()| Server::start());
    let builder = crate::builder(servers[0].url());
    let mutex = builder
        .node(servers[1].url())
        .node(servers[2].url())
        .expiry(RENEWED_LEASE)
        .connect()
        .unwrap();
    let mut guard = mutex.acquire("k").unwrap();
    for server in &servers {
        server.admin().config_set("maxmemory", "1");
        server.admin().kill_clients();
    }
    eventually(next_renewal(|| guard.remaining()));
    guard.extend(LONG_LEASE).unwrap();
    guard.release().unwrap();
    let message = mutex.try_acquire("other").unwrap_err().to_string();
    assert!(message.contains("OOM") && !message.contains("answer"), "{message}");
}

#[test]
fn run_of_a_period_ends_on_a_full_server() {
    let server = Server::start();
    let mutex = crate::builder(server.url()).connect().unwrap();
    let period = Duration::from_secs(9 * 365 * 24 * 3600);
    let Once::Run(turn) = mutex.once("k", period).unwrap() else { panic!("it has not run") };
    server.admin().config_set("maxmemory", "1");
    let finishing = std::thread::spawn(move || turn.finish(3));
    eventually(|| finishing.is_finished());
    finishing.join().unwrap().unwrap();
    assert_eq!(mutex.inspect("k").unwrap().last_run.unwrap().exit_code, Some(3));
    assert!(server.admin().pttl("redismutex:{k}:last") > 0);
}

#[test]
fn error_of_a_full_server_begins_with_the_operation_and_the_cause() {
    let server = Server::start();
    let mutex = crate::builder(server.url()).connect().unwrap();
    server.admin().config_set("maxmemory", "1");
    let message = mutex.try_acquire("k").unwrap_err().to_string();
    assert!(message.starts_with("\"k\": could not acquire the lock: OOM "), "{message}");
}

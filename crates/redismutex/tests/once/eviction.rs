//! The record of the last run at a server that evicts keys.

use crate::{AGE, begun, done, mutex};
use redismutex::blocking::Turn;
use redismutex_testkit::{Server, eventually};

const RECORD: &str = "redismutex:{k}:last";

fn server_with(policy: &str, maxmemory: &str) -> Server {
    Server::builder().arg("maxmemory-policy", policy).arg("maxmemory", maxmemory).start()
}

fn turn_of_repeat(server: &Server) -> Turn {
    mutex(server).repeat("k", AGE).next().unwrap().unwrap()
}

/// Exceeds the memory limit with a key that has no expiry, until no key with one is left.
fn add_backlog(server: &Server) {
    let admin = server.admin();
    admin.cmd(&["SETRANGE", "backlog", "16000000", "x"]);
    eventually(|| admin.keys_matching("*").iter().all(|key| admin.pttl(key) < 0));
}

#[test]
fn run_of_repeat_is_remembered_through_a_backlog() {
    let server = server_with("volatile-lru", "8mb");
    turn_of_repeat(&server).finish(0).unwrap();
    add_backlog(&server);
    assert!(server.admin().del("backlog"));
    assert_eq!(server.admin().pttl(RECORD), -1);
    assert_eq!(done(mutex(&server).once("k", AGE)).exit_code, Some(0));
}

#[test]
fn end_of_a_lasting_run_is_recorded_on_a_full_server() {
    let server = server_with("volatile-lru", "8mb");
    let turn = turn_of_repeat(&server);
    add_backlog(&server);
    assert!(server.admin().cmd(&["SET", "other", "x"]).is_error());
    // The lock has been evicted, which the release may report.
    let finishing = std::thread::spawn(move || drop(turn.finish(3)));
    eventually(|| finishing.is_finished());
    assert_eq!(mutex(&server).inspect("k").unwrap().last_run.unwrap().exit_code, Some(3));
    assert_eq!(server.admin().pttl(RECORD), -1);
}

/// Its keys may be many, and nothing would remove their records.
#[test]
fn record_of_plain_once_keeps_its_expiry() {
    let server = server_with("volatile-lru", "8mb");
    begun(mutex(&server).once("k", AGE)).finish(0).unwrap();
    assert!(server.admin().pttl(RECORD) > 0);
}

#[test]
fn record_of_repeat_keeps_its_expiry_where_that_causes_no_eviction() {
    for (policy, maxmemory) in
        [("volatile-lru", "0"), ("allkeys-lru", "8mb"), ("noeviction", "8mb")]
    {
        let server = server_with(policy, maxmemory);
        turn_of_repeat(&server).finish(0).unwrap();
        assert!(server.admin().pttl(RECORD) > 0, "{policy} with maxmemory {maxmemory}");
    }
}

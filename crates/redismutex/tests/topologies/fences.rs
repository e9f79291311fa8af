//! Fences on a quorum whose first server is ahead of the others.

use crate::quorum::{start, urls};
use crate::{builder, ms};
use redismutex::Fence;
use redismutex::blocking::{Guard, RedisMutex};
use redismutex_testkit::{Server, eventually};

const RECORD: &str = "redismutex:{key}:grant";
/// A last fence in the future has the effect of a fast clock, and no stall lets the others catch
/// up.
const AHEAD: u64 = 4_000_000_000_000_000;

/// Takes the lock with the votes of the first two servers.
fn hold(servers: &[Server], mutex: &RedisMutex) -> Guard {
    servers[0].admin().cmd(&["SET", RECORD, &format!("{AHEAD} 0 ")]);
    servers[2].admin().cmd(&["SET", "key", "rival"]);
    let guard = mutex.acquire("key").unwrap();
    // A late vote costs a round, and each round takes a fence.
    assert!(guard.fence().unwrap().0 > AHEAD);
    guard
}

fn held() -> (Vec<Server>, Guard) {
    let servers = start(3);
    let guard = hold(&servers, &builder(&urls(&servers)).connect().unwrap());
    (servers, guard)
}

fn assert_fence_grows_without_first_server(servers: &[Server], last: Fence) {
    eventually(|| !servers[1].admin().exists("key"));
    servers[0].admin().cmd(&["SET", "key", "rival"]);
    servers[2].admin().del("key");
    let next = builder(&urls(servers)).connect().unwrap().acquire("key").unwrap();
    assert!(next.fence().unwrap() > last, "{:?}", next.fence());
}

#[test]
fn fence_grows_after_a_release_or_a_drop() {
    let endings: [fn(Guard); 2] = [|guard| guard.release().unwrap(), drop];
    for end in endings {
        for min_hold in [ms(0), ms(200)] {
            let servers = start(3);
            let mutex = builder(&urls(&servers)).min_hold(min_hold).connect().unwrap();
            let guard = hold(&servers, &mutex);
            let fence = guard.fence().unwrap();
            end(guard);
            assert_fence_grows_without_first_server(&servers, fence);
        }
    }
}

#[test]
fn shortening_raises_the_record() {
    let (servers, mut guard) = held();
    guard.extend(guard.remaining() / 2).unwrap();
    let fence = guard.fence().unwrap().0.to_string();
    assert!(servers[1].admin().get(RECORD).unwrap().starts_with(&fence));
}

#[test]
fn full_server_releases_and_raises_its_record() {
    let (servers, guard) = held();
    let (admin, fence) = (servers[1].admin(), guard.fence().unwrap());
    admin.config_set("maxmemory", "1");
    guard.release().unwrap();
    admin.config_set("maxmemory", "0");
    assert!(admin.pttl(RECORD) > 0);
    assert_fence_grows_without_first_server(&servers, fence);
}

#[test]
fn release_creates_no_missing_record() {
    let (servers, guard) = held();
    servers[1].admin().del(RECORD);
    guard.release().unwrap();
    assert!(!servers[1].admin().exists(RECORD));
}

#[test]
fn late_release_leaves_the_record_of_a_successor() {
    let (servers, guard) = held();
    let (admin, record) = (servers[1].admin(), "1790000000000000 4 next");
    admin.cmd(&["SET", "key", "next"]);
    admin.cmd(&["SET", RECORD, record, "EX", "3600"]);
    guard.release().unwrap_err();
    assert_eq!(admin.get(RECORD).unwrap(), record);
}

#[test]
fn single_server_is_sent_no_fence() {
    let server = Server::start();
    let guard = crate::connect(&server.url()).acquire("key").unwrap();
    let record = "1000000000000000 0 ";
    server.admin().cmd(&["SET", RECORD, record, "EX", "3600"]);
    guard.release().unwrap();
    assert_eq!(server.admin().get(RECORD).unwrap(), record);
}

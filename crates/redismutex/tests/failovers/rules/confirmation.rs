//! Faults in which the need for a confirmed primary must stop no lock.

use redismutex::blocking::RedisMutex;
use redismutex_testkit::{Proxy, Sentinels, Server, eventually};
use std::thread::{self, sleep};
use std::time::Duration;

/// Longer than a confirmation and a default lease together.
const FAULT: Duration = Duration::from_secs(12);
/// Longer than a confirmation.
const DOWNTIME: Duration = Duration::from_secs(5);

/// Three hosts, with Sentinel's default `down-after-milliseconds`.
fn start() -> Sentinels {
    let service = Sentinels::builder().replicas(2).start();
    for sentinel in service.sentinels() {
        let set = ["SENTINEL", "SET", Sentinels::SERVICE, "down-after-milliseconds", "30000"];
        assert!(!sentinel.admin().cmd(&set).is_error());
    }
    service
}

/// A client that has taken a lock.
fn connect(url: String) -> RedisMutex {
    let mutex = RedisMutex::builder(url).connect().unwrap();
    mutex.acquire("before").unwrap().release().unwrap();
    mutex
}

/// Checks that a holder keeps its lock during `fault`, and that each try for a free lock succeeds.
fn locks_go_on(url: String, fault: impl FnOnce() + Send) {
    let mutex = connect(url);
    let guard = mutex.acquire("held").unwrap();
    thread::scope(|scope| {
        let fault = scope.spawn(fault);
        while !fault.is_finished() {
            mutex.try_acquire("free").unwrap().expect("the lock is free").release().unwrap();
            assert!(guard.is_valid(), "the holder lost its lock");
            sleep(Duration::from_millis(100));
        }
    });
    guard.release().unwrap();
}

#[test]
#[ignore = "waits for default timeouts: cargo xtask slow failovers --rules"]
fn one_host_is_down() {
    let service = start();
    locks_go_on(service.bare_url(), || {
        let _silent = [service.replicas()[0].pause(), service.sentinels()[0].pause()];
        // Until after the other Sentinels have flagged both as down.
        sleep(FAULT * 3);
    });
}

#[test]
#[ignore = "waits for default timeouts: cargo xtask slow failovers --rules"]
fn sentinels_restart_in_turn_while_a_dead_replica_is_listed() {
    let service = start();
    service.replicas()[0].kill9();
    locks_go_on(service.bare_url(), || {
        for sentinel in service.sentinels() {
            sentinel.kill9();
            sleep(DOWNTIME);
            sentinel.restart();
            sleep(DOWNTIME);
        }
    });
}

#[test]
#[ignore = "waits for default timeouts: cargo xtask slow failovers --rules"]
fn all_sentinels_are_down_while_the_replicas_follow() {
    let service = start();
    locks_go_on(service.bare_url(), || {
        service.sentinels().iter().for_each(Server::kill9);
        sleep(FAULT * 3);
    });
}

#[test]
#[ignore = "waits for default timeouts: cargo xtask slow failovers --rules"]
fn first_try_after_a_stall_of_the_primary_succeeds() {
    for dead_replicas in [0, 1] {
        let service = start();
        let mutex = connect(service.bare_url());
        service.replicas().into_iter().take(dead_replicas).for_each(Server::kill9);
        let stall = service.primary().pause();
        sleep(Duration::from_secs(18));
        stall.resume();
        assert!(mutex.try_acquire("key").unwrap().is_some(), "{dead_replicas} dead replicas");
    }
}

#[test]
#[ignore = "waits for default timeouts: cargo xtask slow failovers --rules"]
fn sentinels_are_600_ms_away_while_a_dead_replica_is_listed() {
    let service = start();
    let (mut url, mut links) = (service.bare_url(), Vec::new());
    for sentinel in service.sentinels() {
        let link = Proxy::start(sentinel.address());
        // In each direction.
        link.delay_all(Duration::from_millis(300));
        // Otherwise the client would learn the direct address from the other Sentinels.
        let port = link.address().port().to_string();
        sentinel.admin().cmd(&["SENTINEL", "CONFIG", "SET", "announce-port", &port]);
        url = url.replace(&sentinel.address().to_string(), &link.address().to_string());
        links.push(link);
    }
    let peers_of = |sentinel: &Server| {
        let peers = sentinel.admin().cmd(&["SENTINEL", "SENTINELS", Sentinels::SERVICE]);
        peers.parts().iter().flat_map(|it| it.parts()).filter_map(|it| it.text()).collect()
    };
    eventually(|| {
        let words: Vec<Vec<String>> = service.sentinels().iter().map(peers_of).collect();
        let is_port = |it: &&[String]| it[0] == "port";
        let is_link = |it: &[String]| links.iter().any(|link| link.bare_url().contains(&it[1]));
        words.concat().chunks(2).filter(is_port).all(is_link)
    });
    locks_go_on(url, || {
        service.replicas()[0].kill9();
        sleep(FAULT * 2);
    });
}

#[test]
#[ignore = "waits for default timeouts: cargo xtask slow failovers --rules"]
fn idle_client_outlives_all_sentinels_of_its_url() {
    let service = start();
    let (mutex, replica) = (connect(service.bare_url()), service.replicas()[0]);
    let _new = [(); 3].map(|()| service.another_sentinel());
    sleep(FAULT);
    service.sentinels().iter().chain([replica]).for_each(Server::kill9);
    sleep(DOWNTIME);
    assert!(mutex.try_acquire("key").unwrap().is_some());
}

#[test]
#[ignore = "waits for default timeouts: cargo xtask slow failovers --rules"]
fn client_of_one_sentinel_outlives_a_freeze_of_the_others() {
    let service = start();
    let [reached, others @ ..] = service.sentinels() else { unreachable!() };
    for sentinel in others {
        // Their peers need only PING and PUBLISH while no primary is down.
        assert!(!sentinel.admin().cmd(&["ACL", "SETUSER", "default", "-sentinel"]).is_error());
    }
    service.servers()[1].kill9();
    let url = format!("redis+sentinel://{}/{}", reached.address(), Sentinels::SERVICE);
    // The client doubts its Sentinel for 10 s at first, and again after the freeze.
    let mutex = RedisMutex::builder(url).expiry(FAULT * 3).block_time(FAULT * 2).connect().unwrap();
    let guard = mutex.acquire("held").unwrap();
    let frozen: Vec<_> = others.iter().map(Server::pause).collect();
    sleep(Duration::from_secs(7));
    drop(frozen);
    sleep(FAULT * 3);
    assert!(guard.is_valid());
}

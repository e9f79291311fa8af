//! Renewals are not delayed by a late release, a slow network or other renewals, and a long queue
//! does not slow a hand-off.

use crate::support::{Bench, Kind, RENEWED_LEASE, ms, on_both_apis, release_requests};
use redismutex::{RedisMutex, blocking};
use redismutex_testkit::proxy::{Action, Rule};
use redismutex_testkit::server::Profile;
use redismutex_testkit::{Flavor, LONG_LEASE, PATIENCE, Proxy, Server};
use std::time::Instant;
use tokio::task::JoinSet;
use tokio::time::sleep;

on_both_apis! {
    dropped_guard_costs_no_other_lease
    lease_of_a_few_round_trips_costs_no_connections
}

/// Nothing comes back any more over the connection on which the dropped guard was released.
fn dropped_guard_costs_no_other_lease(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex();
    let kept = mutex.clone().expiry(RENEWED_LEASE).acquire("kept").unwrap();
    let dropped = mutex.acquire("dropped").unwrap();
    let silent =
        bench.proxy.rule(Rule::when(release_requests()).first(1).then(Action::DropRequest));
    drop(dropped);
    kept.await_renewal();
    assert_eq!(silent.fired(), 1);
    assert!(bench.is_released("dropped"), "it is released all the same");
    kept.release().unwrap();
}

/// Too short to be renewed with certainty: that is no reason to replace the connection again and
/// again.
fn lease_of_a_few_round_trips_costs_no_connections(kind: Kind) {
    let bench = Bench::new(kind);
    bench.proxy.delay_all(ms(120));
    let mutex = bench.mutex().expiry(ms(600));
    for _ in 0..3 {
        let guard = mutex.acquire("k").unwrap();
        let _ = guard.lost_within(ms(1500));
        drop(guard.release());
    }
    assert!(bench.proxy.connections() <= 3, "{} connections", bench.proxy.connections());
}

#[test]
fn two_thousand_leases_without_scripts_are_kept() {
    const GUARDS: usize = 2000;
    if Flavor::Valkey91.find_or_say("two_thousand_leases_without_scripts").is_none() {
        return;
    }
    let server = Server::builder().flavor(Flavor::Valkey91).start();
    let proxy = Proxy::start(server.address());
    // One renewal after another would take longer than a lease.
    proxy.delay_all(ms(20));
    let url = server.url_through(proxy.address(), Profile::NoScripts);
    let expiry = LONG_LEASE / 2;
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(1).enable_all().build().unwrap().block_on(async {
        let builder = RedisMutex::builder(url).expiry(expiry).block_time(PATIENCE);
        let mutex = builder.connect().await.unwrap();
        let mut guards = Vec::new();
        // In batches, because a busy machine does not answer all of them within the reply timeout.
        for batch in 0..GUARDS / 100 {
            let mut taking = JoinSet::new();
            for number in 0..100 {
                let mutex = mutex.clone();
                taking.spawn(
                    async move { mutex.acquire(format!("k{batch}:{number}")).await.unwrap() },
                );
            }
            guards.extend(taking.join_all().await);
        }
        let unrenewed_end = Instant::now() + expiry;
        for guard in &guards {
            while Instant::now() + guard.remaining() <= unrenewed_end {
                assert!(guard.is_valid(), "{}: {:?}", guard.key(), guard.lease().renewal_fault());
                sleep(ms(50)).await;
            }
        }
        assert!(guards.iter().all(|guard| guard.is_valid()));
    });
}

/// A connection runs its requests in order, so the last try also follows any earlier release.
#[test]
fn try_of_a_busy_lock_is_one_script_call() {
    let server = Server::start();
    let admin = server.admin();
    let mutex = blocking::RedisMutex::connect(server.url()).unwrap();
    mutex.acquire("warm").unwrap().release().unwrap();
    admin.cmd(&["SET", "busy", "other"]);
    admin.cmd(&["CONFIG", "RESETSTAT"]);
    for _ in 0..10 {
        assert!(mutex.try_acquire("busy").unwrap().is_none());
    }
    let scripts = admin.info("commandstats", "cmdstat_evalsha").unwrap();
    assert!(scripts.starts_with("calls=10,"), "{scripts}");
}

/// The server's time for a release with so many waiters of one process, the least of five.
fn release_time(waiters: usize) -> u64 {
    let (server, channel) = (Server::start(), "redismutex:many");
    let (admin, subscriber) = (server.admin(), server.admin());
    subscriber.cmd(&["SUBSCRIBE", channel]);
    let mutex = blocking::RedisMutex::connect(server.url()).unwrap();
    let spent = || {
        let scripts = admin.info("commandstats", "cmdstat_evalsha").unwrap_or_default();
        let spent = scripts.split_once("usec=").and_then(|(_, rest)| rest.split(',').next());
        spent.map_or(0, |spent| spent.parse::<u64>().unwrap())
    };
    let once = |key: String| {
        let guard = mutex.acquire(&key).unwrap();
        let mut words = vec!["ZADD".to_owned(), format!("redismutex:{{{key}}}:queue")];
        let entry = |id| format!("60000 60000 5 {channel} {id} {id:05}");
        words.extend((0..waiters).flat_map(|id| [id.to_string(), entry(id)]));
        admin.cmd(&words.iter().map(String::as_str).collect::<Vec<_>>());
        let before = spent();
        guard.release().unwrap();
        assert_eq!(admin.get(&key).as_deref(), Some("00000"), "the first waiter has it");
        spent() - before
    };
    (0..5).map(|number| once(format!("k{number}"))).min().unwrap()
}

/// Nobody searches the whole queue for a waiter of another process.
#[test]
fn hand_off_costs_the_same_however_many_wait() {
    let (few, many) = (release_time(5), release_time(5000));
    assert!(many < few * 10, "{few} µs with 5 waiters, {many} µs with 5000");
}

//! `acquire_all`, which locks several keys at once.

use super::connect;
use crate::setting::RENEWED_LEASE;
use redismutex::{Error, Loss};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Cluster, LONG_LEASE, PATIENCE, Proxy, Server, eventually};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

#[test]
fn keys_are_sorted_and_free_ones_are_requested_before_any_reply() {
    let server = Server::start();
    let (proxy, admin) = (Proxy::start(server.address()), server.admin());
    let mutex = connect(&proxy.bare_url());
    mutex.acquire_all(["warm", "up"]).unwrap().release().unwrap();
    let names = |key: &'static [u8]| Matcher::test(move |words| words.iter().any(|it| it == key));
    let held = proxy.rule(Rule::when(names(b"B")).then(Action::HoldReply));
    let mut guard = thread::scope(|scope| {
        let acquiring = scope.spawn(|| mutex.acquire_all(["c", "a", "B", "c"]).unwrap());
        assert!(
            proxy.wait_for(&names(b"a"), 1, PATIENCE) && proxy.wait_for(&names(b"c"), 1, PATIENCE)
        );
        // `let_go` forwards only a reply that the proxy already holds.
        assert!(held.wait_fired(PATIENCE));
        proxy.clear_rules();
        proxy.let_go();
        acquiring.join().unwrap()
    });
    let keys: Vec<_> = guard.guards().iter().map(|guard| guard.key().to_string()).collect();
    assert_eq!(keys, ["B", "a", "c"]);
    assert!(guard.guards().iter().all(|it| guard.fence(it.key().as_bytes()) == it.fence()));
    assert!(guard.fence("a").is_some() && guard.fence("b").is_none());
    let shown = format!("{guard:?} {:?}", guard.lease());
    assert!(shown.contains("\"c\"") && !shown.contains(guard.guards()[0].value()), "{shown}");
    guard.extend(LONG_LEASE * 2).unwrap();
    assert!(guard.remaining() > LONG_LEASE && admin.pttl("c") > 60_000);
    guard.release().unwrap();
    assert!(keys.iter().all(|key| !admin.exists(key)));
}

#[test]
fn waiter_holds_only_the_keys_before_the_busy_one() {
    let server = Server::start();
    let (mutex, admin) = (connect(&server.url()), server.admin());
    let rival = mutex.acquire("b").unwrap();
    thread::scope(|scope| {
        let acquiring = scope.spawn(|| mutex.acquire_all(["c", "b", "a"]).unwrap());
        eventually(|| mutex.inspect("b").unwrap().waiting == 1);
        assert!(admin.exists("a"));
        mutex.acquire("c").unwrap().release().unwrap();
        rival.release().unwrap();
        assert!(acquiring.join().unwrap().is_valid());
    });
}

#[test]
fn failure_names_the_key_and_keeps_none() {
    let server = Server::start();
    let (mutex, admin) = (connect(&server.url()), server.admin());
    let _rival = mutex.acquire("b").unwrap();
    let limit = Duration::from_millis(100);
    let error = mutex.clone().with_block_time(limit).acquire_all(["a", "b", "c"]).unwrap_err();
    assert!(matches!(error, Error::BlockTimeExceeded { waited, .. } if waited >= limit), "{error}");
    assert_eq!(error.key().unwrap().as_bytes(), b"b");
    assert!(mutex.try_acquire_all(["a", "b", "c"]).unwrap().is_none());
    admin.cmd(&["RPUSH", "list", "item"]);
    for keys in [&[][..], &["a", ""], &["a", "list"]] {
        let error = mutex.acquire_all(keys).unwrap_err();
        assert!(matches!(error, Error::Config { .. }), "{error:?}");
    }
    assert!(!admin.exists("a") && !admin.exists("c"));
}

#[test]
fn loss_of_one_key_ends_the_guard_or_the_wait() {
    let server = Server::start();
    let (mutex, admin) = (connect(&server.url()), server.admin());
    let brief = mutex.clone().with_expiry(RENEWED_LEASE);
    let guard = brief.acquire_all(["x", "y"]).unwrap();
    #[cfg(feature = "tokio-util")]
    let token = guard.cancellation_token();
    let _rival = mutex.acquire("b").unwrap();
    let acquiring = thread::spawn(move || brief.acquire_all(["a", "b"]).unwrap_err());
    eventually(|| mutex.inspect("b").unwrap().waiting == 1);
    assert!(admin.del("a") && admin.del("y"));

    let error = acquiring.join().unwrap();
    assert!(matches!(&error, Error::Lost { key, .. } if key.as_bytes() == b"a"), "{error:?}");
    assert!(guard.lost_within(PATIENCE) && !guard.is_valid() && guard.remaining().is_zero());
    let lease = guard.lease();
    assert_eq!(lease.loss(), Some(Loss::TakenAway));
    assert_eq!(lease.lost_key().unwrap().as_bytes(), b"y");
    #[cfg(feature = "tokio-util")]
    eventually(|| token.is_cancelled());
    assert!(admin.exists("x"));
    assert!(matches!(guard.release(), Err(Error::Lost { .. })));
    assert!(!admin.exists("x"));
}

#[test]
fn leases_without_renewal_are_extended_during_the_wait() {
    let server = Server::start();
    let (mutex, admin) = (connect(&server.url()), server.admin());
    let rival = mutex.acquire("b").unwrap();
    let unrenewed = mutex.clone().with_renew(false).with_expiry(RENEWED_LEASE);
    let acquiring = thread::spawn(move || unrenewed.acquire_all(["a", "b"]).unwrap());
    eventually(|| mutex.inspect("b").unwrap().waiting == 1);
    let mut before = admin.pttl("a");
    eventually(|| {
        let now = admin.pttl("a");
        now > std::mem::replace(&mut before, now)
    });
    rival.release().unwrap();
    let _guard = acquiring.join().unwrap();
    assert!(admin.pttl("a") >= admin.pttl("b"), "every key has a whole lease");
}

#[test]
fn shares_and_a_chosen_token_apply_to_every_key() {
    let server = Server::start();
    let mutex = connect(&server.url());
    let semaphore = mutex.clone().with_limit(2);
    let _both = [(); 2].map(|()| semaphore.acquire_all(["a", "b"]).unwrap());
    assert!(semaphore.try_acquire_all(["b", "c"]).unwrap().is_none());
    let chosen = mutex.with_value("job 7").acquire_all(["x", "y"]).unwrap();
    assert!(chosen.into_guards().iter().all(|guard| guard.value() == "job 7"));
}

#[test]
fn opposite_orders_do_not_deadlock_across_the_shards_of_a_cluster() {
    let cluster = Cluster::builder().replicas(0).start();
    let keys: Vec<_> = cluster.servers().iter().map(|server| cluster.key_at(server)).collect();
    let is_inside = AtomicBool::new(false);
    thread::scope(|scope| {
        // Any two of these have a key in common.
        for order in [&[0, 1, 2][..], &[2, 1, 0], &[1, 0], &[2, 1], &[0, 2]] {
            let (mutex, keys, is_inside) = (connect(&cluster.url()), &keys, &is_inside);
            scope.spawn(move || {
                for _ in 0..20 {
                    let guard = mutex.acquire_all(order.iter().map(|at| &keys[*at])).unwrap();
                    assert!(!is_inside.swap(true, Ordering::SeqCst));
                    thread::yield_now();
                    is_inside.store(false, Ordering::SeqCst);
                    guard.release().unwrap();
                }
            });
        }
    });
}

#[cfg(feature = "tokio")]
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn cancelled_call_leaves_no_key_and_no_waiter() {
    let server = Server::start();
    let admin = server.admin();
    let builder = redismutex::RedisMutex::builder(server.url());
    let mutex = builder.block_time(PATIENCE * 2).expiry(LONG_LEASE * 2).connect().await.unwrap();
    let rival = mutex.acquire_all(["b", "d"]).await.unwrap();
    let waiter = mutex.clone();
    let task = tokio::spawn(async move { waiter.acquire_all(["a", "b", "c"]).await });
    eventually(|| !admin.keys_matching("*:queue").is_empty());
    task.abort();
    eventually(|| {
        !admin.exists("a") && !admin.exists("c") && admin.keys_matching("*:queue").is_empty()
    });
    rival.release().await.unwrap();
}

//! By default, a server that has just started grants nothing for one lease, or for 3 s if it is
//! local and empty. That wait counts against a limit only if it is long, and the server has data.

use crate::TryUntilAnswered;
use crate::remote::remote;
use crate::service::takes_a_free_lock;
use redismutex::blocking::{Builder, RedisMutex, interruptible};
use redismutex::unstable::pause::shows_young_wait;
use redismutex::{AfterRestart, Error, OnUnavailable};
use redismutex_testkit::{
    Cluster, LONG_LEASE, ManualSentinel, PATIENCE, Proxy, Server, eventually, ms,
};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const ERA: &str = "redismutex:{0}:era";
/// Clearly longer than the wait at a local server.
const LEASE: Duration = Duration::from_secs(6);
/// The wait at a local server, less the error of an uptime in whole seconds.
const LOCAL_WAIT: Duration = Duration::from_secs(2);
/// When a test cancels a call that waits.
const SOON: Duration = Duration::from_secs(1);

/// A mutex without failover settings.
fn plain(url: impl Into<String>, lease: Duration) -> Builder {
    RedisMutex::builder(url).expiry(lease).reply_timeout(PATIENCE)
}

fn connect(url: impl Into<String>, lease: Duration) -> RedisMutex {
    plain(url, lease).connect().unwrap()
}

fn young() -> Server {
    Server::builder().young().start()
}

#[track_caller]
fn try_takes(mutex: &RedisMutex, key: &str) {
    mutex.try_acquire(key).unwrap().expect("the lock is free").leak();
}

/// A call that returns whether it has got its lock.
type Call = fn(RedisMutex) -> Result<bool, Error>;

/// The calls that a quorum supports come first.
const CALLS: [Call; 7] = [
    |it| Ok(it.try_acquire("try")?.is_some()),
    |it| it.acquire("acquire").map(|_| true),
    |it| it.acquire_all(["{all}1", "{all}2"]).map(|_| true),
    |it| Ok(it.try_acquire_all(["{try}1", "{try}2"])?.is_some()),
    |it| Ok(it.shared().try_acquire("read")?.is_some()),
    |it| it.with_limit(2).acquire("limited").map(|_| true),
    |it| Ok(it.get_or_compute("flight", LONG_LEASE, || "value")? == b"value"),
];

/// Makes all `calls` at once, with a short limit. All succeed, and none before `earliest`.
fn outwait(calls: &[Call], client: impl Fn() -> Builder, earliest: Instant) {
    thread::scope(|scope| {
        for (number, call) in calls.iter().enumerate() {
            let client = client().block_time(LEASE / 2);
            scope.spawn(move || {
                let outcome = call(client.connect().unwrap());
                assert!(matches!(outcome, Ok(true)), "call {number}: {outcome:?}");
                assert!(Instant::now() > earliest, "call {number} has not waited");
            });
        }
    });
}

#[test]
fn every_call_outwaits_a_young_server_and_stores_no_record() {
    let (started, server) = (Instant::now(), young());
    outwait(&CALLS, || plain(remote(server.url()), LEASE), started + LEASE);
    assert!(!server.admin().exists(ERA));
}

#[test]
fn every_call_outwaits_a_young_primary_of_a_sentinel() {
    let (started, primary) = (Instant::now(), young());
    let sentinel = ManualSentinel::start(primary.address());
    outwait(&CALLS, || plain(remote(sentinel.url()), LEASE), started + LEASE);
    assert!(started.elapsed() < PATIENCE, "the wait has become a full pause");
}

#[test]
fn every_call_outwaits_a_young_quorum() {
    let (started, voters) = (Instant::now(), [(); 3].map(|()| young()));
    let [first, second, third] = voters.each_ref().map(|it| remote(it.url()));
    outwait(&CALLS[..4], || plain(&first, LEASE).node(&second).node(&third), started + LEASE);
}

#[test]
fn every_call_outwaits_a_young_cluster() {
    let (started, cluster) = (Instant::now(), Cluster::builder().young().start());
    outwait(&CALLS, || plain(remote(cluster.url()), LEASE * 2), started + LEASE * 2);
    assert!(started.elapsed() < LONG_LEASE, "the wait has become a full pause");
}

#[test]
fn followers_of_a_flight_outwait_a_young_server_with_their_leader() {
    let server = young();
    let mutex = connect(remote(server.url()), LEASE).with_block_time(LEASE / 2);
    let computed = AtomicUsize::new(0);
    let compute = || computed.fetch_add(1, Ordering::SeqCst).to_string();
    let read = || assert_eq!(mutex.get_or_compute("key", LONG_LEASE, compute).unwrap(), b"0");
    thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(read))));
    assert_eq!(computed.into_inner(), 1);
}

/// The calls are the README's, a try, and the example of 1.0.0.
#[test]
fn first_calls_succeed_on_a_new_service_that_has_a_replica_and_no_wait_command() {
    let server = Server::builder().young().arg("rename-command", "WAIT \"\"").start();
    let _replica = Server::replica_of(&server);
    let url = remote(server.url());
    let seed = plain(&url, LEASE * 2).block_time(Duration::from_secs(10));
    thread::scope(|scope| {
        scope.spawn(|| try_takes(&RedisMutex::connect(&url).unwrap(), "try"));
        scope.spawn(|| takes_a_free_lock(&seed.connect().unwrap(), "seed"));
        takes_a_free_lock(&RedisMutex::connect(&url).unwrap(), "key");
    });
}

#[test]
fn new_client_waits_for_a_lock_that_an_empty_restart_has_lost() {
    for has_sentinel in [false, true] {
        let server = Server::start();
        let link = Proxy::start(server.address());
        let guard = connect(link.url(), LEASE).acquire("key").unwrap();
        link.cut();
        server.restart_empty();
        let sentinel = has_sentinel.then(|| ManualSentinel::start(server.address()));
        let url = sentinel.as_ref().map_or_else(|| server.url(), ManualSentinel::url);
        try_takes(&connect(remote(url), LEASE), "key");
        assert!(!guard.is_valid(), "two holders");
    }
}

#[test]
fn every_call_keeps_its_limit_in_a_long_wait_at_a_server_with_data() {
    let [single, primary, voters @ ..] = [(); 5].map(|()| Server::restarted());
    let sentinel = ManualSentinel::start(primary.address());
    let [first, second, third] = voters.each_ref().map(Server::url);
    let clients = [
        (plain(single.url(), LONG_LEASE), &CALLS[..]),
        (plain(sentinel.url(), LONG_LEASE), &CALLS),
        (plain(first, LONG_LEASE).node(second).node(third), &CALLS[..4]),
    ];
    let started = Instant::now();
    for (client, calls) in clients {
        let mutex = client.block_time(ms(100)).connect().unwrap();
        for (number, call) in calls.iter().enumerate() {
            let error = call(mutex.clone()).unwrap_err();
            assert!(error.retry_after().is_some_and(|it| it > LEASE), "call {number}: {error}");
            assert!(error.to_string().contains("the server has just started"), "{error}");
        }
    }
    assert!(started.elapsed() < PATIENCE);
}

#[test]
fn new_local_client_waits_for_a_lease_if_the_server_has_loaded_data() {
    let server = Server::start();
    server.admin().cmd(&["SET", "data", "1"]);
    server.admin().cmd(&["SAVE"]);
    let link = Proxy::start(server.address());
    let guard = connect(link.url(), LEASE).acquire("key").unwrap();
    link.cut();
    server.restart();
    try_takes(&connect(server.url(), LEASE), "key");
    assert!(!guard.is_valid(), "two holders");
}

#[test]
fn new_local_client_that_has_found_the_server_down_waits_for_a_lease() {
    let server = Server::start();
    let link = Proxy::start(server.address());
    let guard = connect(link.url(), LEASE).acquire("key").unwrap();
    link.cut();
    server.kill9();
    let rival = plain(server.url(), LEASE).build().unwrap();
    rival.try_acquire("key").unwrap_err();
    server.restart_empty();
    let _taken = rival.with_block_time(LEASE / 2).acquire("key").unwrap();
    assert!(!guard.is_valid(), "two holders");
}

#[test]
fn new_local_client_waits_until_a_stalled_holder_has_returned() {
    let server = Server::start();
    let link = Proxy::start(server.address());
    let guard = connect(link.url(), LONG_LEASE).acquire("key").unwrap();
    link.accept_and_hang();
    server.restart_empty();
    let rival = connect(server.url(), LONG_LEASE);
    let rival = thread::spawn(move || rival.try_acquire("key"));
    thread::sleep(ms(600));
    link.heal();
    let tried = rival.join().unwrap();
    assert!(matches!(tried, Ok(None) | Err(Error::Unavailable { .. })), "{tried:?}");
    eventually(|| server.admin().get("key").as_deref() == Some(guard.value()));
    assert!(guard.is_valid());
}

#[test]
fn empty_server_is_young_only_briefly_if_it_is_local_or_declared_so() {
    let (started, server) = (Instant::now(), young());
    let clients = [
        plain(server.url(), LONG_LEASE),
        #[cfg(unix)]
        plain(server.unix_url(), LONG_LEASE),
        plain(remote(server.url()) + "&after_restart=local", LONG_LEASE),
        plain(remote(server.url()), LONG_LEASE).after_restart(AfterRestart::Local),
    ];
    thread::scope(|scope| {
        for (number, client) in clients.into_iter().enumerate() {
            scope.spawn(move || {
                try_takes(&client.connect().unwrap(), &number.to_string());
                assert!((LOCAL_WAIT..PATIENCE).contains(&started.elapsed()), "client {number}");
            });
        }
    });
}

#[test]
fn declared_local_covers_a_server_with_data() {
    let (started, server) = (Instant::now(), Server::restarted());
    let client = plain(remote(server.url()), LONG_LEASE).after_restart(AfterRestart::Local);
    try_takes(&client.connect().unwrap(), "key");
    assert!((LOCAL_WAIT..PATIENCE).contains(&started.elapsed()));
}

#[test]
fn declared_local_shortens_no_pause() {
    let server = Server::start();
    let client = || plain(server.url(), LONG_LEASE).after_restart(AfterRestart::Local);
    let knew = client().connect().unwrap();
    try_takes(&knew, "lost");
    server.restart_empty();
    let is_paused = |error: Error| error.retry_after().is_some_and(|left| left > LEASE);
    eventually(|| knew.try_acquire("key").is_err_and(is_paused));
    assert!(client().connect().unwrap().try_acquire("key").is_err_and(is_paused));
}

#[test]
fn local_is_refused_with_acknowledged_by() {
    let server = Server::start();
    let in_url = plain(server.url() + "&after_restart=local&acknowledged_by=1", LEASE);
    let in_code = plain(server.url(), LEASE).after_restart(AfterRestart::Local).acknowledged_by(1);
    for client in [in_url, in_code] {
        let error = client.build().unwrap_err().to_string();
        assert!(
            error.contains("after_restart=local does not work with acknowledged_by"),
            "{error}"
        );
    }
}

#[test]
fn call_waits_for_its_own_longer_lease() {
    let (started, server) = (Instant::now(), young());
    let mutex = connect(remote(server.url()), Duration::from_secs(2));
    try_takes(&mutex, "short");
    try_takes(&mutex.with_expiry(LEASE), "long");
    assert!(started.elapsed() > LEASE);
}

/// Makes a client record its wait at `primary`, and interrupts that wait.
fn record_the_wait(client: Builder, primary: &Server) {
    let (mutex, admin) = (client.connect().unwrap(), primary.admin());
    let tried = interruptible(move || admin.exists(ERA), || mutex.try_acquire("first"));
    assert!(matches!(tried, Err(Error::Interrupted)), "{tried:?}");
}

#[test]
fn planned_failover_to_an_older_replica_does_not_escape_the_wait() {
    let (replica, lease) = (Server::start(), LEASE * 2);
    let (started, primary) = (Instant::now(), young());
    replica.follow(&primary);
    let sentinel = ManualSentinel::start(primary.address());
    let client = || plain(remote(sentinel.url()), lease).block_time(PATIENCE);
    record_the_wait(client(), &primary);
    sentinel.fail_over(&primary, &replica);
    takes_a_free_lock(&client().connect().unwrap(), "key");
    assert!(started.elapsed() > lease);
}

#[test]
fn optional_call_skips_the_wait_and_takes_the_lock() {
    for has_sentinel in [false, true] {
        let (started, server) = (Instant::now(), young());
        let sentinel = has_sentinel.then(|| ManualSentinel::start(server.address()));
        let url = remote(sentinel.as_ref().map_or_else(|| server.url(), ManualSentinel::url));
        let client = || plain(&url, LONG_LEASE).block_time(PATIENCE);
        if has_sentinel {
            record_the_wait(client(), &server);
        }
        let mutex = client().on_unavailable(OnUnavailable::Compute).connect().unwrap();
        let token = || server.admin().get("flight").unwrap_or_default();
        assert!(!mutex.get_or_compute("flight", LONG_LEASE, token).unwrap().is_empty());
        #[cfg(feature = "tokio")]
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let mutex = redismutex::RedisMutex::builder(&url).expiry(LONG_LEASE).build().unwrap();
            let guard = redismutex::unstable::OptionalMutex::new(mutex).acquire(b"run").await;
            guard.unwrap().expect("it runs with the lock").release().await.unwrap();
        });
        assert!(started.elapsed() < PATIENCE);
    }
}

#[test]
fn interruption_ends_the_wait() {
    let (started, server) = (Instant::now(), young());
    let mutex = connect(remote(server.url()), LONG_LEASE);
    let asked = Instant::now();
    let tried = interruptible(move || asked.elapsed() > SOON, || mutex.try_acquire("key"));
    assert!(matches!(tried, Err(Error::Interrupted)), "{tried:?}");
    assert!(started.elapsed() < PATIENCE);
    assert_eq!(server.admin().keys_matching("*"), ["redismutex:{0}:leases"]);
}

#[cfg(feature = "tokio")]
#[tokio::test]
async fn dropped_call_takes_no_lock_after_the_wait() {
    let server = young();
    let mutex = redismutex::RedisMutex::builder(remote(server.url())).expiry(LEASE * 2);
    let mutex = mutex.connect().await.unwrap();
    assert!(tokio::time::timeout(SOON, mutex.acquire("key")).await.is_err());
    assert!(mutex.try_acquire("key").await.unwrap().is_some());
}

#[test]
fn held_lock_is_busy_without_a_wait() {
    let (started, server) = (Instant::now(), young());
    server.admin().cmd(&["SET", "key", "another program"]);
    let mutex = connect(remote(server.url()), LONG_LEASE);
    assert!(mutex.try_until_answered("key").unwrap().is_none());
    assert!(started.elapsed() < PATIENCE);
}

#[test]
fn old_server_costs_no_more_requests_than_without_the_wait() {
    let server = Server::start();
    let requests = |after| {
        let proxy = Proxy::start(server.address());
        let mutex = plain(remote(proxy.url()), LONG_LEASE).after_restart(after).connect().unwrap();
        takes_a_free_lock(&mutex, "key");
        let first = proxy.requests();
        takes_a_free_lock(&mutex, "key");
        (first, proxy.requests() - first)
    };
    // The first client loads the scripts, so the least of several counts is the one to judge.
    let least = |after| (0..3).map(|_| requests(after)).min().unwrap();
    let (first, later) = least(AfterRestart::Pause);
    // The declaration of the long lease travels with the first acquire.
    assert_eq!((first, later), (least(AfterRestart::GrantAtOnce).0 + 1, 2));
}

/// The tools would otherwise have to ask again, and the wait may have ended by then.
#[test]
fn inspection_says_that_its_pause_is_the_wait_of_its_own_client() {
    let server = young();
    let inspection = connect(remote(server.url()), LONG_LEASE).inspect("key").unwrap();
    assert!(inspection.settles.is_some());
    assert!(shows_young_wait(&inspection));
}

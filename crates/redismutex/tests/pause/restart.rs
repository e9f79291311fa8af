//! One server that restarts without its data, or with old data.

use crate::TryUntilAnswered;
use redismutex::blocking::{Guard, RedisMutex};
use redismutex::{AfterRestart, Error};
use redismutex_core::protocol::failover::{ERA, info_field};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, Server, eventually};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

/// Longer than a restart takes on a busy machine.
const LEASE: Duration = Duration::from_secs(8);
/// How many wait for one lock.
const IN_LINE: usize = 4;

/// What the server comes back with.
#[derive(Clone, Copy, Debug)]
enum Back {
    Empty,
    /// Somebody else had each lock when it last saved.
    OldData,
}

fn connect(server: &Server) -> RedisMutex {
    crate::connect(server.bare_url())
}

/// A mutex for a test that waits for the end of a lease or of the pause, which is as long.
fn connect_with(url: String, lease: Duration) -> RedisMutex {
    RedisMutex::builder(url)
        .expiry(lease)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .connect()
        .unwrap()
}

fn key(number: usize) -> String {
    format!("key:{number}")
}

fn acquire_all(mutex: &RedisMutex, count: usize) -> Vec<Guard> {
    (0..count).map(|number| mutex.acquire(key(number)).unwrap()).collect()
}

/// `count` holders and as many waiters: no lock is lost, none has two holders, and all come in
/// their order.
fn restart(back: Back, count: usize) {
    let server = Server::start();
    let (mutex, free) = (connect(&server), connect(&server));
    let waiting = [(); IN_LINE].map(|()| connect(&server));
    free.acquire("free").unwrap().release().unwrap();
    if matches!(back, Back::OldData) {
        let earlier = acquire_all(&free, count);
        server.admin().cmd(&["SAVE"]);
        earlier.into_iter().for_each(|guard| guard.release().unwrap());
    }
    let held = acquire_all(&mutex, count);
    let served = [(); 64].map(|()| AtomicUsize::new(0));
    let served = &served[..count / IN_LINE];
    thread::scope(|scope| {
        let mut waiters = Vec::new();
        for (place, other) in waiting.iter().enumerate() {
            for (number, served) in served.iter().enumerate() {
                let wait = move || {
                    let guard = other.acquire(key(number)).unwrap();
                    // The holder has released, and so have all before.
                    assert_eq!(served.load(Ordering::SeqCst), place + 1, "{}", guard.key());
                    thread::sleep(Duration::from_millis(5));
                    assert!(guard.is_valid());
                    served.fetch_add(1, Ordering::SeqCst);
                    guard.release().unwrap();
                };
                waiters.push(scope.spawn(wait));
            }
            in_line(&mutex, served.len(), place + 1);
        }

        let killed = Instant::now();
        match back {
            Back::Empty => server.restart_empty(),
            Back::OldData => server.restart(),
        }
        let tried = free.try_acquire("free");
        assert!(matches!(tried, Err(Error::Unavailable { .. })), "{tried:?}");
        let admin = server.admin();
        eventually(|| {
            held.iter()
                .all(|guard| admin.get(&guard.key().to_string()).as_deref() == Some(guard.value()))
        });
        let restored = killed.elapsed();
        in_line(&mutex, served.len(), IN_LINE);
        println!(
            "{back:?}: {count} holders are back after {restored:?}, {} waiters after {:?}",
            waiters.len(),
            killed.elapsed()
        );
        assert!(held.iter().all(Guard::is_valid));
        for (number, guard) in held.into_iter().enumerate() {
            if let Some(served) = served.get(number) {
                served.fetch_add(1, Ordering::SeqCst);
            }
            guard.release().unwrap();
        }
        let released = Instant::now();
        waiters.into_iter().for_each(|waiter| waiter.join().unwrap());
        println!("{back:?}: all waiters were served {:?} after the releases", released.elapsed());
    });
    assert!(free.inspect("free").unwrap().settles.is_some(), "all were served during the pause");
}

fn in_line(mutex: &RedisMutex, keys: usize, waiting: usize) {
    eventually(|| {
        (0..keys).all(|number| mutex.inspect(key(number)).unwrap().waiting as usize == waiting)
    });
}

#[test]
fn restart_without_data_keeps_locks_and_order() {
    restart(Back::Empty, 20);
}

#[test]
fn restart_with_old_data_keeps_locks_and_order() {
    restart(Back::OldData, 20);
}

#[test]
#[ignore = "the long form: cargo xtask slow chaos"]
fn restart_keeps_a_hundred_locks_and_their_order() {
    restart(Back::Empty, 100);
    restart(Back::OldData, 100);
}

#[test]
fn free_lock_is_granted_at_once_where_that_was_chosen() {
    let server = Server::start();
    let builder = RedisMutex::builder(server.url()).expiry(LONG_LEASE).block_time(LONG_LEASE / 2);
    let mutex = builder.after_restart(AfterRestart::GrantAtOnce).connect().unwrap();
    let guard = mutex.acquire("held").unwrap();
    server.restart_empty();
    assert!(guard.lost_within(LONG_LEASE / 2), "the loss is told before the lease ends");
    mutex.acquire("held").unwrap().release().unwrap();
}

/// The waiter is in line again before the holder shows itself, and is told to wait for a minute.
#[test]
fn waiter_waits_for_the_lease_of_a_holder_that_showed_itself_and_no_longer() {
    let server = Server::start();
    let connect = || {
        let builder = RedisMutex::builder(server.url()).longest_lease(Duration::from_secs(60));
        builder.expiry(LEASE).block_time(PATIENCE * 2).connect().unwrap()
    };
    let (mutex, other) = (connect(), connect());
    let guard = mutex.acquire("key").unwrap();
    thread::scope(|scope| {
        let waiter = scope.spawn(|| other.acquire("key").unwrap());
        eventually(|| mutex.inspect("key").unwrap().waiting == 1);
        server.restart_empty();
        let admin = server.admin();
        eventually(|| admin.get("key").as_deref() == Some(guard.value()));
        eventually(|| mutex.inspect("key").unwrap().waiting == 1);
        let died = Instant::now();
        guard.leak();
        waiter.join().unwrap().release().unwrap();
        assert!(died.elapsed() < LEASE + PATIENCE / 2, "{:?}", died.elapsed());
    });
}

/// The holder cannot reach the server, and does not know that it restarted.
#[test]
fn newcomer_brings_no_lock_to_anybody_while_the_server_pauses() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let far = connect_with(proxy.bare_url(), LEASE);
    let other = connect_with(server.bare_url(), LEASE);
    let guard = far.acquire("key").unwrap();
    thread::scope(|scope| {
        let waiter = scope.spawn(|| other.acquire("key").unwrap());
        eventually(|| other.inspect("key").unwrap().waiting == 1);
        proxy.accept_and_hang();
        server.restart_empty();
        eventually(|| other.inspect("key").unwrap().waiting == 1);
        let newcomer = connect_with(server.bare_url(), LEASE);
        for key in ["key", "free"] {
            let tried = newcomer.try_until_answered(key);
            assert!(matches!(tried, Err(Error::Unavailable { .. })), "{key}: {tried:?}");
        }
        assert!(!waiter.is_finished() || !guard.is_valid(), "two holders");
        let next = waiter.join().unwrap();
        assert!(!guard.is_valid(), "two holders");
        next.release().unwrap();
    });
}

/// The server has resumed once, and has forgotten what happened since.
#[test]
fn newcomer_asks_a_server_that_came_back_with_old_data() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let lease = LEASE / 2;
    let connect = |url| connect_with(url, lease);
    let far = connect(proxy.bare_url());
    far.acquire("key").unwrap().release().unwrap();
    server.restart_empty();
    eventually(|| {
        far.try_acquire("key").is_ok_and(|it| it.is_some_and(|guard| guard.release().is_ok()))
    });
    server.admin().cmd(&["SAVE"]);
    let _guard = far.acquire("key").unwrap();
    proxy.accept_and_hang();
    server.restart();
    // The holder is cut off, so only the full pause protects it.
    let tried = crate::connect(server.bare_url()).try_acquire("key");
    assert!(matches!(tried, Err(Error::Unavailable { .. })), "{tried:?}");
}

/// The server tells its uptime in whole seconds, so only its history shows the second restart.
#[test]
fn newcomer_asks_a_server_that_restarted_twice_within_a_second() {
    let server = Server::start();
    let now_us = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros();
    let record = format!("{:040x} {now_us} {now_us} 60000 1", 1);
    server.admin().cmd(&[b"SET".as_slice(), ERA, record.as_bytes()]);
    let tried = connect(&server).try_acquire("key");
    assert!(matches!(tried, Err(Error::Unavailable { .. })), "{tried:?}");
}

/// The pause has become longer since it asked.
#[test]
fn client_with_short_leases_waits_for_those_of_others() {
    let server = Server::start();
    let connect = |expiry| {
        let mutex = connect_with(server.url(), expiry);
        drop(mutex.acquire("before").unwrap());
        mutex
    };
    let (short, long) = (connect(Duration::from_secs(3)), connect(LONG_LEASE));
    server.restart_empty();
    let refuses = |mutex: &RedisMutex| {
        let tried = mutex.try_acquire("key");
        tried.is_err_and(|error| error.to_string().contains("paused for"))
    };
    eventually(|| refuses(&short));
    eventually(|| refuses(&long));
    thread::sleep(Duration::from_secs(5));
    assert!(refuses(&short));
}

/// It cannot tell yet whether it has forgotten anything.
#[test]
fn newcomer_asks_a_server_that_was_loading_when_it_connected() {
    let server = Server::start();
    let now_us = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros();
    let record = format!("{:040x} {now_us} {now_us} 60000 1", 1);
    server.admin().cmd(&[b"SET".as_slice(), ERA, record.as_bytes()]);
    let proxy = Proxy::start(server.address());
    let loading = Action::Refuse("LOADING Redis is loading the dataset in memory");
    proxy.rule(Rule::when(Matcher::command("GET")).first(1).then(loading));
    let newcomer = crate::connect(proxy.url());
    let tried = newcomer.try_acquire("key");
    assert!(matches!(tried, Err(Error::Unavailable { .. })), "{tried:?}");
}

/// Nobody else takes such long leases, so only the holder can tell the server of it.
#[test]
fn long_lease_without_renewal_outlives_a_restart() {
    let server = Server::start();
    let connect = || connect_with(server.url(), LEASE);
    let (holder, other) = (connect(), connect().with_expiry(LEASE / 8));
    drop(other.acquire("other").unwrap());
    let guard = holder.with_renew(false).acquire("key").unwrap();
    server.restart_empty();
    let admin = server.admin();
    eventually(|| admin.get("key").as_deref() == Some(guard.value()));
    let _next = connect().with_expiry(LEASE / 8).acquire("key").unwrap();
    assert!(!guard.is_valid(), "two holders");
}

#[test]
fn lock_that_was_taken_away_by_force_does_not_come_back() {
    let server = Server::start();
    let (mutex, other) = (connect_with(server.url(), LEASE), connect(&server));
    let guard = mutex.acquire("key").unwrap();
    server.restart_empty();
    let admin = server.admin();
    eventually(|| admin.get("key").as_deref() == Some(guard.value()));
    assert!(other.release_by_force("key").unwrap());
    assert!(guard.lost_within(PATIENCE), "its next renewal tells");
    assert!(!admin.exists("key"));
}

/// Its holder was cut off meanwhile, and the server has not heard of it since the restart.
#[test]
fn lock_that_was_taken_away_by_force_stays_so_when_its_holder_is_back() {
    let server = Server::start();
    let (proxy, other) = (Proxy::start(server.address()), connect(&server));
    let guard = connect_with(proxy.url(), LEASE).acquire("key").unwrap();
    server.admin().cmd(&["SAVE"]);
    proxy.refuse();
    server.restart();
    assert!(other.release_by_force("key").unwrap());
    proxy.heal();
    assert!(guard.lost_within(PATIENCE), "its next renewal tells");
    assert!(!server.admin().exists("key"), "nobody holds it");
}

/// A web process has acquired it, and the worker comes just now.
#[test]
fn lock_that_was_handed_over_outlives_a_restart() {
    let server = Server::start();
    let (mutex, worker) = (connect(&server), connect(&server));
    worker.acquire("before").unwrap().release().unwrap();
    let value = mutex.acquire("key").unwrap().into_value();
    server.admin().cmd(&["SAVE"]);
    server.restart();
    let adopted = worker.adopt("key", &value);
    assert!(matches!(adopted, Err(Error::Unavailable { .. })), "{adopted:?}");
    assert_eq!(server.admin().get("key"), Some(value), "the worker may try again");
}

/// Whether a new client is paused at `server`, which has run for longer than the client's pause.
fn pauses_a_late_client(server: &Server) -> bool {
    let uptime = || {
        let info = server.admin().cmd(&["INFO", "server"]).text().unwrap();
        info_field(&info, "uptime_in_seconds:").unwrap().parse::<u64>().unwrap()
    };
    eventually(|| uptime() > 4);
    let mutex = connect_with(server.url(), Duration::from_secs(2));
    drop(mutex.try_acquire("key"));
    // Without a sign of a promotion, the client writes no record.
    let Some(record) = server.admin().cmd(&[b"GET".as_slice(), ERA]).text() else { return false };
    let over_us: u128 = record.split(' ').nth(1).unwrap().parse().unwrap();
    // Redis 6 has no PEXPIRETIME. The record expires 400 days after it was written.
    let expiry = b"local now = redis.call('TIME')
        return now[1] * 1000 + now[2] / 1000 + redis.call('PTTL', KEYS[1])";
    let expiry_ms =
        server.admin().cmd(&[b"EVAL".as_slice(), &expiry[..], b"1", ERA]).int().unwrap() as u128;
    over_us / 1000 > expiry_ms - 400 * 24 * 3600 * 1000 + 1000
}

/// After a backup over the replication protocol, each dump names a previous replication id, which
/// Redis 7 and later report. Such a server looks like a copy that ran beside the old one.
#[test]
fn old_restart_from_a_dump_is_taken_for_a_copy() {
    let server = Server::start();
    drop(Server::replica_of(&server));
    // SAVE is refused until the server has seen the end of the replica's background save.
    eventually(|| server.admin().cmd(&["SAVE"]).text().as_deref() == Some("OK"));
    server.restart();
    let info = server.admin().cmd(&["INFO"]).text().unwrap();
    let has_previous = info_field(&info, "master_replid2:").unwrap().contains(|digit| digit != '0');
    assert!(has_previous || info.contains("redis_version:6."));
    assert_eq!(pauses_a_late_client(&server), has_previous);
}

#[test]
fn key_with_a_hash_tag_keeps_one_holder_under_the_documented_acl() {
    let page = include_str!("../../../../docs/operations/connecting.md");
    let user = page.lines().find_map(|line| line.strip_prefix("ACL SETUSER ")).unwrap();
    let server = Server::builder().arg("user", user).start();
    let connect = |url: String| crate::connect(url.replacen("://", "://app:PASSWORD@", 1));
    let proxy = Proxy::start(server.address());
    let holder = connect(proxy.url());
    let rival = connect(server.url());
    // The last two are Celery's default keys for a task with and without arguments.
    let keys = ["app:{7}", r#"app:task:{"id": 7}"#, "app:task:{}"];
    let guards = keys.map(|key| holder.acquire(key).unwrap());
    // The holder cannot restore its locks, so only the pause protects them.
    proxy.refuse();
    proxy.close_all();
    server.restart_empty();
    for key in keys {
        let error = rival.try_until_answered(key).expect_err("two holders");
        assert!(error.retry_after().is_some(), "{key}: {error}");
    }
    guards.into_iter().for_each(Guard::leak);
}

#[test]
fn copy_from_a_backup_pauses_when_the_address_moves_to_it() {
    let (old, copy) = (Server::start(), Server::start());
    if old.is_too_old("does not report the replication id of a dump") {
        return;
    }
    drop(Server::replica_of(&old));
    eventually(|| old.admin().cmd(&["SAVE"]).text().as_deref() == Some("OK"));
    std::fs::copy(old.dir().join("dump.rdb"), copy.dir().join("dump.rdb")).unwrap();
    copy.restart();
    let (address, lease) = (Proxy::start(old.address()), Duration::from_secs(2));
    let rival = connect_with(address.url(), lease).with_block_time(PATIENCE);
    thread::sleep(lease * 2);
    let begun = Instant::now();
    connect_with(address.url(), lease).acquire("key").unwrap().leak();
    old.kill9();
    address.turn_to(copy.address());
    drop(rival.acquire("key").unwrap());
    assert!(begun.elapsed() >= lease);
}

#[test]
fn promotion_is_not_taken_for_a_restart_after_its_statistics_were_reset() {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    replica.promote();
    replica.admin().cmd(&["CONFIG", "RESETSTAT"]);
    assert!(pauses_a_late_client(&replica));
}

//! The Rust API and the Lua scripts of the last release, beside today's library.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

#[path = "../../rust_api.rs"]
#[allow(dead_code, deprecated, reason = "compiling it is the test")]
mod api;
mod client;
mod flight;
mod once;
mod shares;
mod stored;

use client::ReleasedClient;
use redismutex::Error;
use redismutex::blocking::{RedisMutex, interruptible};
use redismutex_testkit::{Admin, LONG_LEASE, ManualSentinel, PATIENCE, Server, eventually};

const KEY: &str = "job";
const ERA: &str = "redismutex:{0}:era";
/// Fields that a later release may append to a record.
const UNKNOWN_FIELDS: &str = " kind=lost extra=10000";

/// Returns the record as it is stored now.
fn append_unknown_fields(server: &Server, key: &str) -> String {
    server.admin().cmd(&["APPEND", key, UNKNOWN_FIELDS]);
    server.admin().get(key).unwrap()
}

fn companion(name: &str) -> String {
    format!("redismutex:{{{KEY}}}:{name}")
}

fn current_client(server: &Server) -> RedisMutex {
    connect(server.url())
}

fn connect(url: String) -> RedisMutex {
    let builder =
        RedisMutex::builder(url).block_time(PATIENCE).reply_timeout(PATIENCE).expiry(LONG_LEASE);
    builder.label("current").connect().unwrap()
}

/// The fence in the next grant message, `<id> <time> <fence> ...`. Hints have a fence of 0.
fn pushed_fence(subscriber: &Admin) -> u64 {
    loop {
        let message = subscriber.read(PATIENCE).unwrap().parts()[2].text().unwrap();
        match message.split(' ').nth(2).unwrap().parse().unwrap() {
            0 => {}
            fence => return fence,
        }
    }
}

fn wait_for_waiters(mutex: &RedisMutex, count: u64) {
    eventually(|| mutex.inspect(KEY).unwrap().waiting == count);
}

#[test]
fn released_and_current_clients_exclude_each_other() {
    let server = Server::start();
    let (released, current) = (ReleasedClient::connect(&server, "old"), current_client(&server));

    let first = released.acquire(None).unwrap();
    assert!(current.try_acquire(KEY).unwrap().is_none());
    let holder = current.holder(KEY).unwrap().unwrap();
    assert_eq!(
        (holder.label.as_deref(), holder.fence.map(u64::from)),
        (Some("released"), Some(first))
    );
    assert!(released.renew() && released.release());

    let guard = current.acquire(KEY).unwrap();
    assert!(guard.fence().unwrap().0 > first);
    assert_eq!(released.acquire(None), None);
    assert!(!released.renew() && !released.release());
    guard.release().unwrap();
}

#[test]
fn released_and_current_clients_renew_only_their_own_lease() {
    let server = Server::start();
    let (released, current) = (ReleasedClient::connect(&server, "old"), current_client(&server));
    let admin = server.admin();
    let cut_lease = || admin.cmd(&["PEXPIRE", KEY, &PATIENCE.as_millis().to_string()]);
    let is_renewed = || admin.pttl(KEY) > PATIENCE.as_millis() as i64;

    // Each side gets its lease from the script of the other.
    let guard = current.clone().with_renew(false).acquire(KEY).unwrap();
    let subscriber = released.enqueue(&server);
    cut_lease();
    assert!(!released.renew() && !is_renewed());
    guard.release().unwrap();
    pushed_fence(&subscriber);
    cut_lease();
    assert!(released.renew() && is_renewed());

    let waiter = std::thread::spawn({
        let current = current.clone().with_expiry(LONG_LEASE / 10);
        move || current.acquire(KEY).unwrap()
    });
    wait_for_waiters(&current, 1);
    assert!(released.release());
    let guard = waiter.join().unwrap();
    let mut left = admin.pttl(KEY);
    eventually(|| std::mem::replace(&mut left, admin.pttl(KEY)) < left);
    guard.release().unwrap();
}

#[test]
fn a_current_client_goes_on_from_the_fence_that_a_released_one_raised() {
    const HOUR_US: u64 = 3_600_000_000;
    let server = Server::start();
    let released = ReleasedClient::connect(&server, "old");
    let raised = released.acquire(None).unwrap() + HOUR_US;
    assert!(released.release_with_fence(raised));
    assert_eq!(current_client(&server).acquire(KEY).unwrap().fence().unwrap().0, raised + 1);
}

#[test]
fn released_and_current_waiters_share_one_queue() {
    let server = Server::start();
    let current = current_client(&server);
    let [first, third] = ["first", "third"].map(|token| ReleasedClient::connect(&server, token));

    let guard = current.acquire(KEY).unwrap();
    let mut fences = vec![guard.fence().unwrap().0];
    let first_subscriber = first.enqueue(&server);
    std::thread::scope(|scope| {
        let second = scope.spawn(|| current_client(&server).acquire(KEY).unwrap());
        wait_for_waiters(&current, 2);
        let third_subscriber = third.enqueue(&server);

        guard.release().unwrap();
        fences.push(pushed_fence(&first_subscriber));
        assert!(first.release());
        let second = second.join().unwrap();
        fences.push(second.fence().unwrap().0);
        second.release().unwrap();
        fences.push(pushed_fence(&third_subscriber));
        assert!(third.release());
    });
    assert!(fences.is_sorted_by(|a, b| a < b), "{fences:?}");
}

#[test]
fn a_current_client_obeys_the_pause_that_a_released_one_began() {
    let server = Server::start();
    let (earlier_id, _) = ReleasedClient::connect(&server, "old").check_era("");
    server.restart_empty();
    let released = ReleasedClient::new(&server, "old");
    assert!(released.check_era(&earlier_id).1 > 0);

    let current = current_client(&server);
    assert!(matches!(current.try_acquire(KEY), Err(Error::Unavailable { .. })));
    assert!(current.inspect(KEY).unwrap().settles.is_some());
}

#[test]
fn a_released_client_obeys_the_pause_that_a_current_one_began() {
    let server = Server::start();
    let current = current_client(&server);
    current.acquire(KEY).unwrap().release().unwrap();
    server.restart_empty();
    eventually(|| {
        assert!(current.try_acquire(KEY).is_err());
        server.admin().exists(ERA)
    });

    assert_eq!(ReleasedClient::connect(&server, "old").acquire(None), None);
}

/// A promoted server behind one address, whose pause a current client has begun.
fn promoted_in_pause() -> Server {
    let old = Server::start();
    let new = Server::replica_of(&old);
    new.promote();
    meet_pause(&new);
    new
}

fn meet_pause(server: &Server) {
    let current = RedisMutex::builder(server.url()).longest_lease(LONG_LEASE).connect().unwrap();
    eventually(|| current.try_acquire(KEY).expect_err("two holders").retry_after().is_some());
}

fn end_of_pause_us(server: &Server) -> u64 {
    server.admin().get(ERA).unwrap().split(' ').nth(1).unwrap().parse().unwrap()
}

#[test]
fn a_released_client_keeps_the_time_for_the_move_of_an_address() {
    let server = promoted_in_pause();
    let end_us = end_of_pause_us(&server);
    ReleasedClient::connect(&server, "old");
    assert_eq!(end_of_pause_us(&server), end_us);
    ReleasedClient::new(&server, "old").behind_sentinel().check_era("");
    assert_eq!(end_of_pause_us(&server), end_us);
}

#[test]
fn a_current_client_keeps_the_time_for_the_move_of_an_address() {
    let old = Server::start();
    let server = Server::replica_of(&old);
    server.promote();
    let (_, left_ms) = ReleasedClient::new(&server, "old").check_era(&old.history());
    assert!(left_ms >= LONG_LEASE.as_millis() as i64 + 10_000, "{left_ms}");
    let end_us = end_of_pause_us(&server);
    meet_pause(&server);
    assert_eq!(end_of_pause_us(&server), end_us);
}

#[test]
fn a_released_client_that_comes_first_adds_that_time_to_the_record_of_a_current_one() {
    let old = Server::start();
    let new = Server::replica_of(&old);
    let former_id = old.history();
    ReleasedClient::new(&old, "old").check_era("an earlier id");
    meet_pause(&old);
    eventually(|| new.admin().get(ERA) == old.admin().get(ERA));
    new.promote();
    let left_ms = ReleasedClient::new(&new, "old").check_era(&former_id).1;
    assert!(left_ms >= LONG_LEASE.as_millis() as i64 + 10_000, "{left_ms}");
}

#[test]
fn a_current_client_does_not_add_that_time_again_after_a_released_one() {
    let server = promoted_in_pause();
    let record = server.admin().get(ERA);
    ReleasedClient::connect(&server, "old");
    meet_pause(&server);
    assert_eq!(server.admin().get(ERA), record);
}

#[test]
fn a_released_client_obeys_the_wait_that_a_current_one_recorded() {
    let server = Server::builder().young().start();
    let sentinel = ManualSentinel::start(server.address());
    // By this spelling of its address, the server is not local, so it is young for a whole lease.
    let current = connect(sentinel.url().replace("127.0.0.1", "127.1"));
    let admin = server.admin();
    let tried = interruptible(move || admin.exists(ERA), || current.try_acquire(KEY));
    assert!(matches!(tried, Err(Error::Interrupted)), "{tried:?}");

    let released = ReleasedClient::new(&server, "old").behind_sentinel();
    let left_ms = released.check_era("").1;
    assert!((1..=LONG_LEASE.as_millis() as i64 + 1000).contains(&left_ms), "{left_ms}");
    assert_eq!(released.acquire(None), None);
}

/// A primary and its replica behind a Sentinel. A released client wrote the era record a day ago.
struct Service {
    old: Server,
    new: Server,
    sentinel: ManualSentinel,
    /// The replication id of `old`.
    first_id: String,
}

impl Service {
    fn start() -> Self {
        let old = Server::start();
        let (new, sentinel) = (Server::replica_of(&old), ManualSentinel::start(old.address()));
        let released = ReleasedClient::new(&old, "old").behind_sentinel();
        released.check_era("");
        let record = released.connection.get(ERA).unwrap();
        let mut fields: Vec<_> = record.split(' ').map(str::to_owned).collect();
        for time in &mut fields[1..3] {
            *time = (time.parse::<u64>().unwrap() - 86_400_000_000).to_string();
        }
        released.connection.cmd(&["SET", ERA, &fields.join(" ")]);
        Self { first_id: old.history(), old, new, sentinel }
    }

    fn current_client(&self) -> RedisMutex {
        connect(self.sentinel.url())
    }

    /// Fails over without losing a write. Returns a released client that has sent nothing since.
    fn fail_over(&self) -> ReleasedClient {
        self.sentinel.fail_over(&self.old, &self.new);
        ReleasedClient::new(&self.new, "old").behind_sentinel()
    }

    /// A released client begins the pause of a failover, and a current one ends it by a proof after
    /// the failover has left the replication backlog.
    fn assert_proof_outlasts_the_backlog(&self) {
        self.old.admin().config_set("repl-backlog-size", "16kb");
        let released = self.fail_over();
        assert!(released.check_era(&self.first_id).1 > 0);
        for _ in 0..20 {
            released.connection.cmd(&["SET", "data", &"x".repeat(100_000)]);
        }
        self.old.wait_until_caught_up(&self.new);
        self.current_client().acquire(KEY).unwrap().release().unwrap();
    }
}

#[test]
fn a_released_client_accepts_the_proof_of_a_current_one() {
    let service = Service::start();
    service.current_client().acquire(KEY).unwrap().release().unwrap();
    let released = service.fail_over();
    let guard = service.current_client().acquire(KEY).unwrap();

    let record = released.connection.get(ERA);
    assert_eq!(released.check_era(&service.first_id).1, 0);
    assert_eq!(released.connection.get(ERA), record);
    assert_eq!(released.acquire(None), None);
    guard.release().unwrap();
    assert!(released.acquire(None).is_some());
}

#[test]
fn a_current_client_ends_the_pause_that_a_released_one_began_by_a_proof() {
    let service = Service::start();
    let released = service.fail_over();
    assert!(released.check_era(&service.first_id).1 > 0);
    service
        .current_client()
        .with_block_time(LONG_LEASE / 2)
        .acquire(KEY)
        .unwrap()
        .release()
        .unwrap();
    assert!(released.acquire(None).is_some());
}

#[test]
fn proof_keeps_the_unknown_fields_of_an_era_record() {
    let service = Service::start();
    let released = service.fail_over();
    assert!(released.check_era(&service.first_id).1 > 0);
    let paused = append_unknown_fields(&service.new, ERA);

    let current = service.current_client().with_block_time(LONG_LEASE / 2);
    current.acquire(KEY).unwrap().release().unwrap();
    let proved = released.connection.get(ERA).unwrap();
    assert!(proved != paused && proved.ends_with(UNKNOWN_FIELDS), "{proved}");
}

#[test]
fn a_released_client_keeps_the_byte_count_that_outlasts_the_backlog() {
    let service = Service::start();
    service.current_client().acquire(KEY).unwrap().release().unwrap();
    service.assert_proof_outlasts_the_backlog();
}

#[test]
fn a_current_client_proves_a_failover_with_the_byte_count_of_a_released_one() {
    Service::start().assert_proof_outlasts_the_backlog();
}

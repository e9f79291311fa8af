//! Requests reach the server after their senders gave up. No guard may then report more time than
//! its key has left.

use crate::support::{RENEWED_LEASE, acquire_requests, extend_requests, ms, within};
use redismutex::{Guard, RedisMutex};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::server::Profile;
use redismutex_testkit::{Admin, Flavor, LONG_LEASE, PATIENCE, Proxy, Server, eventually};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// A server, and a proxy that keeps requests back.
struct Late {
    server: Server,
    admin: Admin,
    proxy: Proxy,
    url: String,
}

impl Late {
    fn new() -> Self {
        let server = Server::start();
        let proxy = Proxy::start(server.address());
        Self { admin: server.admin(), url: proxy.bare_url(), proxy, server }
    }

    /// On a server that does not run scripts for its user.
    fn without_scripts(test: &str) -> Option<Self> {
        Flavor::Valkey91.find_or_say(test)?;
        let server = Server::builder().flavor(Flavor::Valkey91).start();
        let proxy = Proxy::start(server.address());
        let url = server.url_through(proxy.address(), Profile::NoScripts);
        Some(Self { admin: server.admin(), url, proxy, server })
    }

    fn mutex(&self, expiry: Duration) -> RedisMutex {
        let builder = RedisMutex::builder(&self.url).expiry(expiry).block_time(PATIENCE);
        builder.build().unwrap()
    }

    /// The server never ends the lease before the guard does.
    fn assert_covered(&self, guard: &Guard, when: &str) {
        // In this order: time that passes in between is on the safe side. A renewal after PTTL
        // is not, so the end from before PTTL counts if it is earlier.
        let end = Instant::now() + guard.remaining();
        let owner = self.admin.get("k");
        let left = self.admin.pttl("k");
        let until_end = end.saturating_duration_since(Instant::now());
        let believed = guard.remaining().min(until_end).as_millis() as i64;
        let is_ours = owner.as_deref() == Some(guard.value());
        assert!(believed == 0 || is_ours && believed <= left, "{when}: {believed} of {left} ms");
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// Keeps the next request back that matches, for good: what follows it goes over a new connection.
fn hold_next(late: &Late, matcher: Matcher) -> redismutex_testkit::proxy::RuleHandle {
    late.proxy.rule(Rule::when(matcher).first(1).then(Action::HoldRequest))
}

#[test]
fn cancelled_extension_that_arrives_late_leaves_the_guard_accurate() {
    let late = Late::new();
    runtime().block_on(async {
        let mutex = late.mutex(ms(50_000)).with_renew(false);
        let mut guard = mutex.acquire("k").await.unwrap();
        let held = hold_next(&late, extend_requests());
        assert!(timeout(ms(200), guard.extend(ms(25_000))).await.is_err());
        assert!(held.wait_fired(PATIENCE) && guard.remaining() < ms(25_000));
        // Its connection is found to be silent and is given up, unless a late cancellation did so.
        drop(mutex.try_acquire("other").await);
        guard.extend(LONG_LEASE).await.unwrap();
        assert!(late.admin.pttl("k") > 30_000);
        late.assert_covered(&guard, "before");
        late.proxy.let_go();
        assert!(
            within(ms(20_000), || late.admin.pttl("k") <= 25_000),
            "the late one never arrives"
        );
        late.assert_covered(&guard, "after");
    });
}

#[test]
fn extension_finds_another_connection_in_time() {
    let late = Late::new();
    runtime().block_on(async {
        let mutex = late.mutex(RENEWED_LEASE).with_renew(false);
        let mut guard = mutex.acquire("k").await.unwrap();
        hold_next(&late, extend_requests());
        guard.extend(LONG_LEASE).await.unwrap();
        late.assert_covered(&guard, "extended");
        assert!(guard.remaining() > LONG_LEASE / 2);
    });
}

#[test]
fn extensions_that_overtake_each_other_leave_the_guard_accurate() {
    let late = Late::new();
    runtime().block_on(async {
        let mut guard = late.mutex(ms(6000)).acquire("k").await.unwrap();
        for (number, length) in [3000, 1500, 60_000, 2000, 30_000].into_iter().enumerate() {
            let held = hold_next(&late, extend_requests());
            drop(timeout(ms(60), guard.extend(ms(length))).await);
            assert!(held.fired() <= 1);
            late.assert_covered(&guard, &format!("{number} on its way"));
            if number % 2 == 1 {
                late.proxy.let_go();
            }
            sleep(ms(150)).await;
            late.assert_covered(&guard, &format!("{number} arrived"));
        }
        late.proxy.let_go();
        for _ in 0..30 {
            late.assert_covered(&guard, "in the end");
            sleep(ms(20)).await;
        }
    });
}

/// The plain commands that take the place of scripts replace the length of a lease.
fn plain_requests() -> Matcher {
    Matcher::test(|args| args.first().is_some_and(|name| name == b"SET"))
}

#[test]
fn late_renewal_without_scripts_cuts_no_extension() {
    let Some(late) = Late::without_scripts("late_renewal_without_scripts") else { return };
    runtime().block_on(async {
        let mut guard = late.mutex(RENEWED_LEASE).acquire("k").await.unwrap();
        let held = hold_next(&late, plain_requests());
        assert!(within(PATIENCE, || held.fired() == 1), "it is never renewed");
        guard.extend(ms(30_000)).await.unwrap();
        late.assert_covered(&guard, "before");
        late.proxy.let_go();
        for _ in 0..50 {
            late.assert_covered(&guard, "after the renewal");
            sleep(ms(10)).await;
        }
    });
    drop(late.server);
}

#[test]
fn late_acquire_without_scripts_cuts_no_extension() {
    let Some(late) = Late::without_scripts("late_acquire_without_scripts") else { return };
    runtime().block_on(async {
        let mutex = late.mutex(RENEWED_LEASE);
        mutex.acquire("before").await.unwrap().release().await.unwrap();
        hold_next(&late, plain_requests());
        // The first request is silent, the second goes over a new connection.
        let mut guard = mutex.acquire("k").await.unwrap();
        guard.extend(ms(30_000)).await.unwrap();
        late.proxy.let_go();
        for _ in 0..50 {
            late.assert_covered(&guard, "after the acquire");
            sleep(ms(10)).await;
        }
    });
}

#[test]
fn late_acquire_cuts_no_extension() {
    let late = Late::new();
    runtime().block_on(async {
        let mutex = late.mutex(RENEWED_LEASE);
        mutex.acquire("before").await.unwrap().release().await.unwrap();
        hold_next(&late, acquire_requests());
        let mut guard = mutex.acquire("k").await.unwrap();
        guard.extend(ms(30_000)).await.unwrap();
        late.proxy.let_go();
        for _ in 0..50 {
            late.assert_covered(&guard, "after the acquire");
            sleep(ms(10)).await;
        }
    });
}

#[test]
fn late_adoption_cuts_no_extension() {
    let late = Late::new();
    runtime().block_on(async {
        let mutex = late.mutex(RENEWED_LEASE);
        let value = mutex.clone().with_expiry(LONG_LEASE).acquire("k").await.unwrap().into_value();
        // This silences the connection, so that the next request is repeated over another one.
        let held = hold_next(&late, acquire_requests());
        let first = mutex.clone();
        let first = tokio::spawn(async move { first.try_acquire("other").await.map(drop) });
        eventually(|| held.fired() == 1);
        let mut guard = mutex.adopt("k", value).await.unwrap();
        first.await.unwrap().unwrap();
        guard.extend(ms(30_000)).await.unwrap();
        late.proxy.let_go();
        for _ in 0..50 {
            late.assert_covered(&guard, "after the adoption");
            sleep(ms(10)).await;
        }
    });
}

/// 300 acquisitions were written, and their server falls silent: none is taken for one that was
/// never sent.
#[test]
fn silence_is_doubt_and_what_arrives_late_is_given_back() {
    const MANY: usize = 300;
    let late = Late::new();
    runtime().block_on(async {
        let mutex = late.mutex(LONG_LEASE);
        mutex.acquire("before").await.unwrap().release().await.unwrap();
        let held = hold_next(&late, acquire_requests());
        // The open connection stays, and no request can be repeated over a new one.
        late.proxy.refuse();
        let mut trying = tokio::task::JoinSet::new();
        for number in 0..MANY {
            let mutex = mutex.clone();
            trying.spawn(async move { mutex.try_acquire(format!("k{number}")).await.map(drop) });
        }
        assert!(held.wait_fired(PATIENCE));
        for outcome in trying.join_all().await {
            let error = outcome.unwrap_err();
            let redismutex::Error::Unavailable { cause, .. } = &error else { panic!("{error:?}") };
            assert!(cause.is_timeout(), "it was written: {error}");
        }
        late.proxy.heal();
        late.proxy.let_go();
        let left = || late.admin.keys_matching("k*").len();
        assert!(within(LONG_LEASE / 2, || left() == 0), "{} are held by nobody", left());
    });
}

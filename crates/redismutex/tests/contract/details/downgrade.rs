//! `Guard::downgrade`, which turns an exclusive lock into a shared one.

use super::connect;
use crate::setting::RENEWED_LEASE;
use redismutex::blocking::RedisMutex;
use redismutex::{Error, Loss};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, Server, eventually};
use std::thread;
use std::time::Duration;

/// Matches the requests that carry the owner token of a share.
fn names_share() -> Matcher {
    Matcher::test(|words| words.iter().any(|word| word.starts_with(b"~share:")))
}

#[test]
fn waiting_readers_enter_and_the_waiting_writer_does_not() {
    let server = Server::start();
    let mutex = connect(&server.url());
    let writer = mutex.clone().with_label("indexer").acquire("page").unwrap();
    let (old_lease, old_fence) = (writer.lease(), writer.fence());
    let mut queued = 0;
    let mut enqueue = |waiter: RedisMutex| {
        let thread = thread::spawn(move || waiter.acquire("page").unwrap());
        queued += 1;
        eventually(|| mutex.inspect("page").unwrap().waiting == queued);
        thread
    };
    let readers = [enqueue(mutex.clone().shared()), enqueue(mutex.clone().shared())];
    let next_writer = enqueue(mutex.clone());

    let reader = writer.downgrade().unwrap();
    let others = readers.map(|thread| thread.join().unwrap());
    assert!(reader.is_valid() && reader.fence() > old_fence);
    assert!(!old_lease.is_valid() && old_lease.loss().is_none());
    let seen = mutex.inspect("page").unwrap();
    let shares = seen.shares.unwrap();
    assert_eq!((shares.count, seen.waiting), (3, 1));
    assert!(shares.holders.iter().any(|holder| holder.label.as_deref() == Some("indexer")));
    others.into_iter().for_each(|other| other.release().unwrap());
    assert_eq!(mutex.inspect("page").unwrap().waiting, 1);
    reader.release().unwrap();
    next_writer.join().unwrap().release().unwrap();
}

#[test]
fn renewal_goes_on_and_no_time_limit_starts_again() {
    let server = Server::start();
    let mutex = connect(&server.url()).with_expiry(RENEWED_LEASE);
    let unrenewed = mutex.clone().with_renew(false).with_expiry(LONG_LEASE);
    let limited = mutex.clone().with_expiry(LONG_LEASE * 2).with_max_hold(LONG_LEASE);
    let writers = [unrenewed.acquire("unrenewed").unwrap(), limited.acquire("limited").unwrap()];
    let renewed = mutex.acquire("renewed").unwrap().downgrade().unwrap();

    let mut before = renewed.remaining();
    eventually(|| {
        let now = renewed.remaining();
        now > std::mem::replace(&mut before, now)
    });
    // The renewal came after two seconds, so a limit that started again would exceed this bound.
    for writer in writers {
        let left = writer.downgrade().unwrap().remaining();
        assert!(left > LONG_LEASE / 2 && left < LONG_LEASE - Duration::from_secs(1), "{left:?}");
    }
}

#[test]
fn refused_downgrade_returns_the_guard() {
    let [one, two, three] = [(); 3].map(|()| Server::start());
    let mutex = connect(&one.url());
    let quorum = RedisMutex::builder(one.url()).node(two.url()).node(three.url());
    one.admin().acl_setuser("narrow", &["on", ">secret", "~plain", "&*", "+@all"]);
    let cases = [
        ("reader", mutex.clone().shared(), "only a write lock"),
        ("permit", mutex.with_limit(2), "only a write lock"),
        ("quorum", quorum.block_time(PATIENCE).expiry(LONG_LEASE).connect().unwrap(), "a quorum"),
        ("plain", connect(&format!("redis://narrow:secret@{}", one.address())), "need scripts"),
    ];
    for (key, mutex, reason) in cases {
        let refused = mutex.acquire(key).unwrap().downgrade().unwrap_err();
        assert!(matches!(refused.error(), Error::Config { .. }), "{refused:?}");
        assert!(refused.to_string().contains(reason), "{refused}");
        let guard = refused.into_guard().unwrap();
        assert!(guard.is_valid());
        guard.release().unwrap();
    }
}

#[test]
fn lost_lock_is_not_downgraded() {
    let server = Server::start();
    let mutex = connect(&server.url());
    let writer = mutex.acquire("page").unwrap();
    mutex.release_by_force("page").unwrap();
    let error = writer.downgrade().unwrap_err().into_guard().unwrap_err();
    assert!(matches!(error, Error::Lost { loss: Loss::TakenAway, .. }), "{error:?}");
    assert!(!server.admin().exists("page"));
}

#[test]
fn failed_downgrade_leaves_neither_lock() {
    let server = Server::start();
    let (proxy, admin) = (Proxy::start(server.address()), server.admin());
    let mutex = connect(&proxy.url()).with_expiry(LONG_LEASE * 2);
    // Load the scripts, so that a request that reaches the server is executed.
    mutex.acquire("warm").unwrap().downgrade().unwrap().release().unwrap();
    for action in [Action::CloseBefore, Action::CloseAfterForward] {
        let writer = mutex.acquire("page").unwrap();
        let rule = proxy.rule(Rule::when(names_share()).then(action));
        let error = writer.downgrade().unwrap_err().into_guard().unwrap_err();
        assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
        rule.remove();
        eventually(|| !admin.exists("page"));
    }
}

#[test]
fn downgrade_in_a_failover_pause_admits_readers() {
    let server = Server::start();
    let mutex = connect(&server.url()).with_expiry(LONG_LEASE);
    let writer = mutex.acquire("page").unwrap();
    server.restart_empty();
    eventually(|| mutex.try_acquire("other").is_err_and(|error| error.retry_after().is_some()));
    let reader = writer.downgrade().unwrap();
    mutex.clone().shared().acquire("page").unwrap().release().unwrap();
    reader.release().unwrap();
}

#[cfg(feature = "tokio")]
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn cancelled_downgrade_releases_the_read_lock_that_the_server_has_made() {
    let server = Server::start();
    let (proxy, admin) = (Proxy::start(server.address()), server.admin());
    let builder = redismutex::RedisMutex::builder(proxy.bare_url());
    let mutex = builder.block_time(PATIENCE).expiry(LONG_LEASE * 2).connect().await.unwrap();
    let warm = mutex.acquire("warm").await.unwrap().downgrade().await.unwrap();
    warm.release().await.unwrap();
    let writer = mutex.acquire("page").await.unwrap();
    let rule = proxy.rule(Rule::when(names_share()).then(Action::HoldReply));
    let task = tokio::spawn(writer.downgrade());
    assert!(rule.wait_fired(PATIENCE));
    task.abort();
    drop(task.await);
    rule.remove();
    proxy.let_go();
    eventually(|| !admin.exists("page"));
}

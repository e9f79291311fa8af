//! `acknowledged_by`: WAIT and INFO travel with the write that is expected to need them.

use crate::service::{takes_a_free_lock, wait_out_the_pause};
use redismutex::Error;
use redismutex::blocking::RedisMutex;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::server::Flavor;
use redismutex_testkit::{PATIENCE, Proxy, Server, eventually};
use std::thread;

/// A primary whose first pause is over, with its replica, and a proxy before it.
struct Replicated {
    proxy: Proxy,
    replica: Server,
    primary: Server,
}

impl Replicated {
    fn start(flavor: Flavor) -> Self {
        let builder = || Server::builder().flavor(flavor);
        let primary = builder().start();
        let replica = builder().replica_of(&primary);
        let this = Self { proxy: Proxy::start(primary.address()), replica, primary };
        let first = crate::builder(this.primary.url()).acknowledged_by(1).connect().unwrap();
        eventually(|| {
            drop(first.try_acquire("first"));
            this.primary.admin().get("redismutex:{0}:era").is_some_and(|it| it.ends_with(" 1"))
        });
        wait_out_the_pause(&this.primary);
        this
    }

    /// A client that has loaded its scripts.
    fn connect(&self) -> RedisMutex {
        let mutex = crate::builder(self.proxy.bare_url()).acknowledged_by(1).connect().unwrap();
        takes_a_free_lock(&mutex, "first");
        self.proxy.clear_log();
        mutex
    }

    fn waits(&self) -> usize {
        self.proxy.requests_matching(&Matcher::command("WAIT"))
    }

    /// Takes a free lock. Calls `look` while the acquire has run, and its reply is held back.
    fn before_the_grant_arrives(&self, mutex: &RedisMutex, look: impl FnOnce()) {
        let rule = Rule::when(Matcher::command("EVALSHA")).first(1).then(Action::HoldReply);
        let held = self.proxy.rule(rule);
        thread::scope(|scope| {
            scope.spawn(|| takes_a_free_lock(mutex, "key"));
            assert!(held.wait_fired(PATIENCE));
            look();
            let scripts = self.proxy.requests_matching(&Matcher::command("EVALSHA"));
            assert_eq!(scripts, 1, "the client has stopped waiting for that reply");
            self.proxy.let_go();
        });
    }
}

#[test]
fn check_is_sent_before_the_grant_arrives() {
    let service = Replicated::start(Flavor::Any);
    service.before_the_grant_arrives(&service.connect(), || eventually(|| service.waits() == 1));
    assert_eq!(service.waits(), 1);
}

/// A proxy that composes the reply to INFO may run a WAIT before a script that is unanswered.
#[test]
fn check_waits_for_the_grant_if_info_names_no_replication_id() {
    let service = Replicated::start(Flavor::Any);
    let info = Matcher::test(|words| words == [b"INFO".as_slice(), b"replication"]);
    service.proxy.rule(Rule::when(info).then(Action::Answer("role:master")));
    service.before_the_grant_arrives(&service.connect(), || assert_eq!(service.waits(), 0));
    assert_eq!(service.waits(), 1);
}

/// Since Redis 7.2, the WAIT behind a script that has met NOSCRIPT succeeds at once.
#[test]
fn check_of_a_failed_write_does_not_count_for_its_repeat() {
    if Flavor::Valkey91.find_or_say("the check of a failed write").is_none() {
        return;
    }
    let service = Replicated::start(Flavor::Valkey91);
    let mutex = service.connect();
    let _acknowledged = mutex.acquire("other").unwrap();
    let _paused = service.replica.pause();
    service.primary.admin().cmd(&["SCRIPT", "FLUSH"]);
    let error = mutex.try_acquire("key").unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
    assert!(error.to_string().contains("0 of the 1 replicas"), "{error}");
}

/// The server discards a release behind a blocked WAIT if the process exits.
#[test]
fn busy_try_leaves_no_wait_ahead_of_a_release() {
    let service = Replicated::start(Flavor::Any);
    let admin = service.primary.admin();
    let mutex = service.connect();
    let [guard, other] = ["key", "other"].map(|key| mutex.acquire(key).unwrap());
    let _paused = service.replica.pause();
    // The next WAIT blocks, because no replica has this write.
    other.release().unwrap();
    service.proxy.clear_log();
    for _ in 0..3 {
        assert!(mutex.try_acquire("key").unwrap().is_none());
        assert_eq!(admin.info("clients", "blocked_clients").unwrap(), "0");
    }
    assert_eq!(service.waits(), 1, "only the first try expects a grant");
    drop(guard);
    eventually(|| !admin.exists("key"));
}

#[test]
fn try_stays_busy_if_its_needless_check_fails() {
    let service = Replicated::start(Flavor::Any);
    let mutex = service.connect();
    let _guard = mutex.acquire("key").unwrap();
    let wait = Rule::when(Matcher::command("WAIT")).first(1).then(Action::CloseAfterForward);
    let wait = service.proxy.rule(wait);
    assert!(mutex.try_acquire("key").unwrap().is_none());
    assert!(wait.wait_fired(PATIENCE));
}

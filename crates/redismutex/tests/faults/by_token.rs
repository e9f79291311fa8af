//! Programs that keep no guard, and use one owner token again and again.

use crate::support::{Bench, Kind, acquire_requests, ms};
use redismutex::{Error, Guard, RedisMutex};
use redismutex_testkit::proxy::{Action, Matcher, Rule, RuleHandle};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server, eventually};
use std::time::{Duration, Instant};

const OWNER: &str = "owner";

fn builder(url: String) -> redismutex::Builder {
    RedisMutex::builder(url).expiry(LONG_LEASE).renew(false).reply_timeout(Duration::from_secs(1))
}

/// The scripts that get the owner token, and no lease after it.
fn release_requests() -> Matcher {
    Matcher::test(|args| {
        let token = args.iter().position(|arg| arg == OWNER.as_bytes());
        token.is_some_and(|at| {
            !args.get(at + 1).and_then(|it| it.first()).is_some_and(u8::is_ascii_digit)
        })
    })
}

/// Tries until the server has answered in time.
async fn take(mutex: &RedisMutex) {
    let began = Instant::now();
    while !matches!(try_once(mutex).await, Ok(true)) {
        assert!(began.elapsed() < PATIENCE);
    }
}

async fn try_once(mutex: &RedisMutex) -> Result<bool, Error> {
    Ok(mutex.clone().with_value(OWNER).try_acquire("k").await?.map(Guard::leak).is_some())
}

/// Asserts that the lock is held once every release of the background has ended.
async fn assert_kept(bench: &Bench, mutex: &RedisMutex) {
    eventually(|| !redismutex::unstable::is_releasing(mutex));
    assert_eq!(bench.admin.get("k").as_deref(), Some(OWNER));
}

/// How a call ends whose request a rule of the proxy has caught.
#[derive(Clone, Copy, PartialEq)]
enum Ending {
    Fails,
    IsCancelled,
}

impl Ending {
    async fn of<T>(self, call: impl Future<Output = Result<T, Error>>, rule: &RuleHandle) {
        let caught = async {
            while rule.fired() == 0 {
                tokio::time::sleep(ms(1)).await;
            }
        };
        tokio::select! {
            biased;
            outcome = call => assert!(matches!(outcome, Err(Error::Unavailable { .. }))),
            () = caught, if self == Self::IsCancelled => {}
            () = tokio::time::sleep(PATIENCE) => panic!("the call has not ended"),
        }
        assert!(rule.wait_fired(PATIENCE));
    }
}

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn extension_or_adoption_that_fails_or_is_cancelled_releases_nothing() {
        for ending in [Ending::Fails, Ending::IsCancelled] {
            let bench = Bench::new(Kind::Async);
            let mutex = builder(bench.proxy.bare_url()).build().unwrap();
            take(&mutex).await;
            let rule = bench.proxy.rule(Rule::when(Matcher::any()).then(Action::DropReply));
            let same_token = mutex.clone().with_value(OWNER);
            tokio::join!(
                ending.of(mutex.extend_by_token("k", OWNER, LONG_LEASE), &rule),
                ending.of(same_token.adopt("k", OWNER), &rule),
            );
            rule.remove();
            bench.proxy.close_all();
            assert_kept(&bench, &mutex).await;
            assert_eq!(bench.proxy.requests_matching(&release_requests()), 0);
            drop(same_token.adopt("k", OWNER).await.unwrap());
            assert!(bench.is_released("k"), "an adoption that succeeds gives an ordinary guard");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn release_that_fails_or_is_cancelled_is_not_sent_again() {
        for ending in [Ending::Fails, Ending::IsCancelled] {
            let bench = Bench::new(Kind::Async);
            let mutex = builder(bench.proxy.bare_url()).build().unwrap();
            take(&mutex).await;
            let rule = bench.proxy.rule(Rule::when(release_requests()).then(Action::DropRequest));
            ending.of(mutex.release_by_token("k", OWNER), &rule).await;
            rule.remove();
            bench.proxy.close_all();
            assert_kept(&bench, &mutex).await;
        }
    }

    /// The watchdog repeats the clean-up of a try without a reply until its lease is over.
    #[tokio::test(flavor = "multi_thread")]
    async fn clean_up_of_a_failed_try_never_frees_the_next_lock_of_its_token() {
        let bench = Bench::new(Kind::Async);
        let mutex = builder(bench.proxy.bare_url()).connect().await.unwrap();
        let rule = bench.proxy.rule(Rule::when(acquire_requests()).then(Action::DropReply));
        assert!(try_once(&mutex.clone().with_expiry(ms(3000))).await.is_err());
        rule.remove();
        take(&mutex).await;
        assert_kept(&bench, &mutex).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn outvoted_release_is_not_written_after_the_call() {
        let (bench, others) = (Bench::new(Kind::Async), [Server::start(), Server::start()]);
        let quorum = || {
            builder(bench.proxy.bare_url()).node(others[0].bare_url()).node(others[1].bare_url())
        };
        let admins = [bench.server.admin(), others[0].admin(), others[1].admin()];
        admins.iter().for_each(|admin| drop(admin.cmd(&["SET", "k", OWNER, "EX", "600"])));
        bench.proxy.delay_all(ms(100));
        let mutex = quorum().build().unwrap();
        mutex.release_by_token("k", OWNER).await.unwrap();
        tokio::time::sleep(ms(1500)).await;
        assert_eq!(bench.proxy.requests_matching(&release_requests()), 0);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn extension_waits_for_the_replicas() {
        let primary = Server::start();
        let replica = Server::replica_of(&primary);
        replica.wait_until_linked(&primary);
        let mutex = builder(primary.bare_url()).acknowledged_by(1).longest_lease(ms(1000));
        let mutex = mutex.build().unwrap();
        take(&mutex).await;
        mutex.extend_by_token("k", OWNER, LONG_LEASE * 2).await.unwrap();
        assert!(replica.admin().pttl("k") > LONG_LEASE.as_millis().try_into().unwrap());
        replica.kill9();
        let unconfirmed = mutex.extend_by_token("k", OWNER, LONG_LEASE * 2).await;
        assert!(matches!(unconfirmed, Err(Error::Unavailable { .. })), "{unconfirmed:?}");
        assert_eq!(primary.admin().get("k").as_deref(), Some(OWNER));
    }
}

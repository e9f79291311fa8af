//! How the holder of a bare majority fills its missing vote, long before its first renewal.

use crate::quorum::{start, urls};
use crate::{builder, connect, ms};
use redismutex::blocking::{Builder, Guard, RedisMutex};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, RENEWED_LEASE, Server, eventually};
use std::thread;

/// Three servers. The last is behind a proxy, and has given its vote to a rival.
struct Contest {
    mutex: RedisMutex,
    proxy: Proxy,
    servers: Vec<Server>,
}

impl Contest {
    fn won_with(configure: fn(Builder) -> Builder) -> (Self, Guard) {
        let servers = start(3);
        let proxy = Proxy::start(servers[2].address());
        let urls = [servers[0].bare_url(), servers[1].bare_url(), proxy.bare_url()];
        let mutex = configure(builder(&urls).renew(false)).connect().unwrap();
        servers[2].admin().cmd(&["SET", "key", "rival"]);
        let held = mutex.acquire("key").unwrap();
        // This follows the acquire on its connection, so the last server has then refused that.
        eventually(|| {
            let _other = mutex.acquire("other").unwrap();
            servers[2].admin().exists("other")
        });
        (Self { mutex, proxy, servers }, held)
    }

    /// The rival leaves, and its grant record has a greater fence than the holder's.
    fn free_last_vote(&self) {
        connect(&self.servers[2].bare_url()).adopt("key", "rival").unwrap().release().unwrap();
    }

    fn last_votes_for(&self, token: &str) -> bool {
        self.servers[2].admin().get("key").as_deref() == Some(token)
    }

    fn fill(&self, held: &Guard) {
        self.free_last_vote();
        eventually(|| self.last_votes_for(held.value()));
    }
}

/// Runs `interrupt` while a restore, and then while its reply, is held back. No vote may be left.
fn overtake(interrupt: fn(&RedisMutex, Guard) -> Option<Guard>, check: fn(&Contest, Guard)) {
    for action in [Action::HoldRequest, Action::HoldReply] {
        let (contest, held) = Contest::won_with(|it| it);
        let token = held.value().to_owned();
        let restore = Matcher::test(|words| {
            words.len() > 3 && words[1].starts_with(b"-- restore.lua") && words[3] == b"key"
        });
        let rule = contest.proxy.rule(Rule::when(restore.clone()).first(1).then(action));
        contest.free_last_vote();
        assert!(rule.wait_fired(PATIENCE));
        let kept = interrupt(&contest.mutex, held);
        contest.proxy.let_go();
        assert!(contest.proxy.wait_for(&restore, 1, PATIENCE));
        thread::sleep(ms(100));
        eventually(|| !contest.last_votes_for(&token));
        kept.into_iter().for_each(|guard| check(&contest, guard));
    }
}

#[test]
fn contested_lock_survives_a_crash_or_an_empty_restart() {
    for fail in [Server::kill9, Server::restart_empty] {
        let (contest, mut held) = Contest::won_with(|it| it);
        contest.fill(&held);
        fail(&contest.servers[0]);
        let newcomer = builder(&urls(&contest.servers)).connect().unwrap();
        assert!(newcomer.try_acquire("key").unwrap().is_none());
        held.extend(LONG_LEASE).unwrap();
        held.release().unwrap();
    }
}

#[test]
fn fill_leaves_a_foreign_token() {
    let (contest, held) = Contest::won_with(|it| it);
    thread::sleep(ms(300));
    assert!(contest.last_votes_for("rival"));
    contest.fill(&held);
}

#[test]
fn fill_does_not_revive_a_lock_that_was_released_by_force() {
    let (contest, _held) = Contest::won_with(|it| it);
    assert!(contest.mutex.release_by_force("key").unwrap());
    // If one of the holder's servers answers late, the forced release removes the rival too.
    if contest.last_votes_for("rival") {
        contest.free_last_vote();
    }
    thread::sleep(ms(500));
    assert!(contest.servers.iter().all(|server| !server.admin().exists("key")));
}

#[test]
fn release_that_overtakes_a_fill_leaves_no_vote() {
    overtake(|_, held| held.release().map(|()| None).unwrap(), |_, _| {});
}

#[test]
fn adoption_that_overtakes_a_fill_gets_the_vote() {
    overtake(
        |mutex, held| Some(mutex.adopt("key", held.into_value()).unwrap()),
        |contest, heir| eventually(|| contest.last_votes_for(heir.value())),
    );
}

mod timed {
    use super::*;

    #[test]
    fn forced_release_that_overtakes_a_fill_is_reported() {
        overtake(
            |mutex, held| {
                assert!(mutex.release_by_force("key").unwrap());
                Some(held)
            },
            |_, held| assert!(held.lost_within(PATIENCE)),
        );
    }

    #[test]
    fn shortening_that_overtakes_a_fill_leaves_no_vote_after_the_lease() {
        overtake(
            |_, mut held| {
                held.extend(RENEWED_LEASE).unwrap();
                Some(held)
            },
            |_, held| assert!(!held.is_valid()),
        );
    }

    #[test]
    fn fill_asks_only_for_the_rest_of_the_lease() {
        let limits: [fn(Builder) -> Builder; 2] =
            [|it| it.expiry(LONG_LEASE), |it| it.renew(true).max_hold(LONG_LEASE)];
        for limit in limits {
            let (contest, held) = Contest::won_with(limit);
            thread::sleep(ms(1200));
            let before = held.remaining();
            contest.fill(&held);
            assert!(held.remaining() < before);
            let [granted, filled] = [0, 2].map(|it| contest.servers[it].admin().pttl("key"));
            assert!(filled < granted + 1000, "{filled} ms beside {granted} ms");
        }
    }
}

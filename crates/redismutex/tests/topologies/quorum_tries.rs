//! A try that a quorum refuses reads the lock, and is repeated if nobody has won.

/// The first read of a refused try has only 500 ms.
mod timed {
    use crate::quorum::start;
    use crate::{builder, ms};
    use redismutex::blocking::RedisMutex;
    use redismutex_core::protocol::{Gate, Script};
    use redismutex_testkit::proxy::{Action, Direction, Matcher, Rule};
    use redismutex_testkit::{PATIENCE, Proxy, Server, eventually};
    use std::thread;

    /// A quorum in which another Redlock client has the first `votes` for "key".
    fn with_rival(votes: usize) -> (Vec<Server>, Vec<Proxy>, RedisMutex) {
        let servers = start(3);
        let proxies: Vec<_> = servers.iter().map(|it| Proxy::start(it.address())).collect();
        let mutex =
            builder(&proxies.iter().map(Proxy::bare_url).collect::<Vec<_>>()).connect().unwrap();
        mutex.acquire("before").unwrap().release().unwrap();
        for (at, server) in servers.iter().enumerate() {
            server.admin().cmd(&["SCRIPT", "LOAD", Script::Inspect(Gate::Off).source()]);
            if at < votes {
                server.admin().cmd(&["SET", "key", "rival"]);
            }
        }
        (servers, proxies, mutex)
    }

    /// Only an inspect names the record of the last run.
    fn read() -> Matcher {
        Matcher::test(|words| words.iter().any(|it| it == b"redismutex:{key}:last"))
    }

    #[test]
    fn two_votes_of_another_client_give_busy_after_one_read() {
        let (servers, proxies, mutex) = with_rival(2);
        // The free server must not be the second to answer, or a slow third would split the read.
        proxies[2].rule(Rule::when(read()).then(Action::DelayReply(ms(500))));
        assert!(mutex.try_acquire("key").unwrap().is_none());
        eventually(|| proxies[0].requests_matching(&read()) == 1);
        eventually(|| !servers[2].admin().exists("key"));
    }

    #[test]
    fn stray_vote_blocks_nobody_although_a_distant_server_decides() {
        let (_servers, proxies, mutex) = with_rival(1);
        proxies[2].delay_all(ms(25));
        assert!((0..20).any(|_| mutex.try_acquire("key").unwrap().is_some()));
        proxies[2].delay_all(ms(200));
        let guard = mutex.acquire("key").unwrap();
        // The owner token ends with the number of the round, and each round doubles the wait.
        let round = guard.value().rsplit_once('.').map_or(1, |it| it.1.parse().unwrap());
        assert!(round <= 20, "{round}");
    }

    /// A round that waited would block other clients with its vote.
    #[test]
    fn split_rounds_wait_no_longer_for_a_dead_or_silent_server() {
        for is_dead in [true, false] {
            let (servers, proxies, mutex) = with_rival(1);
            if is_dead {
                proxies[2].cut();
            } else {
                proxies[2].blackhole(Direction::Both);
            }
            let waiter = thread::spawn(move || mutex.with_delay(ms(10)).acquire("key").map(drop));
            eventually(|| proxies[1].requests() > 100);
            servers[0].admin().del("key");
            waiter.join().unwrap().unwrap();
        }
    }

    #[test]
    fn try_is_repeated_if_the_refusals_arrive_before_its_grant() {
        let (servers, proxies, mutex) = with_rival(2);
        let admins = [servers[0].admin(), servers[1].admin()];
        proxies[2].rule(Rule::when(Matcher::any()).then(Action::HoldReply));
        let held =
            [0, 1].map(|at| proxies[at].rule(Rule::when(read()).nth(1).then(Action::HoldRequest)));
        let tried = thread::spawn(move || mutex.try_acquire("key").unwrap().is_some());
        for at in [0, 1] {
            assert!(held[at].wait_fired(PATIENCE));
            admins[at].del("key");
            proxies[at].let_go();
        }
        assert!(tried.join().unwrap());
    }

    #[test]
    fn try_over_a_slow_link_outlasts_split_votes() {
        let (servers, proxies, mutex) = with_rival(1);
        servers[2].kill9();
        // The first read earns the try 2 s, and the second outlasts the usual 500 ms.
        let slow = proxies[0].rule(Rule::when(read()).nth(2).then(Action::HoldRequest));
        proxies[1].rule(Rule::when(read()).nth(1).then(Action::DelayRequest(ms(50))));
        let tried = thread::spawn(move || mutex.try_acquire("key").unwrap().is_some());
        eventually(|| slow.fired() > 0 || tried.is_finished());
        servers[0].admin().del("key");
        thread::sleep(ms(500));
        proxies[0].let_go();
        assert!(tried.join().unwrap());
    }

    #[test]
    fn votes_that_stay_split_give_busy_after_a_few_reads() {
        let (servers, proxies, mutex) = with_rival(1);
        servers[2].kill9();
        assert!(mutex.try_acquire("key").unwrap().is_none());
        assert!((2..=8).contains(&proxies[0].requests_matching(&read())));
    }
}

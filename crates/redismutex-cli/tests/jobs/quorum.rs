//! Simultaneous tries on a quorum, and the subcommands that read a lock with few votes.

#![cfg(target_os = "linux")]

use crate::support::{call, program_at, start};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::{PATIENCE, Proxy, Server};
use std::sync::Barrier;
use std::thread;
use std::time::Duration;

const HOSTS: [usize; 3] = [0, 1, 2];
const BETWEEN_ZONES: Duration = Duration::from_millis(2);

fn quorum() -> ([Server; 3], String) {
    let servers = HOSTS.map(|_| Server::start());
    let urls = servers.each_ref().map(|it| it.url()).join(" ");
    (servers, urls)
}

#[test]
fn lock_with_two_votes_is_listed_and_awaited_while_a_majority_answers() {
    let (servers, urls) = quorum();
    for server in &servers[1..] {
        server.admin().cmd(&["SET", "job", "token"]);
    }
    call(&urls, &["ls", "j*"]).code(0).stdout_has("job");
    servers[1].kill9();
    call(&urls, &["ls", "j*"]).code(0).stdout_has("job");
    call(&urls, &["wait", "--wait", "0", "-E", "75", "job"]).code(75);
    servers[2].admin().acl_setuser("default", &["-scan"]);
    assert!(!call(&urls, &["ls", "j*"]).status.success(), "one server is too few");
}

#[test]
fn forced_release_ends_if_the_servers_that_have_the_lock_refuse_writes() {
    let (servers, _) = quorum();
    // The command waits for one `reply_timeout`.
    let urls = servers.each_ref().map(Server::bare_url).join(" ");
    for (server, token) in servers.iter().zip(["one", "another"]) {
        server.admin().cmd(&["SET", "job", token]);
        server.admin().config_set("min-replicas-to-write", "1");
    }
    start(program_at(&urls, &["release", "--force", "--yes", "job"])).end().code(69);
}

#[test]
fn command_gets_the_token_of_a_key_that_was_won_in_a_later_round() {
    let (servers, urls) = quorum();
    for server in &servers {
        server.admin().cmd(&["SET", "job", "rival", "PX", "500"]);
    }
    let run = ["run", "--min-hold", "10m", "--also", "a", "job", "-c", "echo $REDISMUTEX_VALUE"];
    let told = call(&urls, &run).code(0).stdout;
    assert!(servers.iter().any(|it| it.admin().get("job").as_deref() == Some(told.trim())));
}

/// Whether the command line of the systemd timer has run its job.
fn timer_runs(urls: &[String], key: &str) -> bool {
    let unit = include_str!("../../../../deploy/report.service");
    let line = unit.lines().find(|line| line.starts_with("ExecStart=")).unwrap();
    let line = line.replace("cron/report", key).replace("/usr/local/bin/report", "true");
    let output = call(&urls.join(" "), &line.split(' ').skip(1).collect::<Vec<_>>());
    assert!(matches!(output.status.code(), Some(0 | 75)), "{output:?}");
    output.status.success()
}

#[derive(Clone, Copy, Debug)]
enum Caller {
    Library,
    Timer,
}

/// In how many of `rounds` exactly one of three hosts wins. Each host is `latency` away from all
/// servers but one.
fn rounds_with_one_winner(rounds: usize, caller: Caller, latency: Duration, down: usize) -> usize {
    let (servers, _) = quorum();
    let relays = servers.each_ref().map(|it| Proxy::start(it.address()));
    relays.iter().for_each(|it| it.delay_all(latency));
    let hosts = HOSTS.map(|host| {
        let is_near = |at| at == host || at < down || latency.is_zero();
        let urls = HOSTS
            .map(|at| if is_near(at) { servers[at].bare_url() } else { relays[at].bare_url() });
        let builder = RedisMutex::builder(&urls[0]).node(&urls[1]).node(&urls[2]);
        let mutex = builder.reply_timeout(PATIENCE).block_time(PATIENCE).connect().unwrap();
        mutex.acquire("before").unwrap().release().unwrap();
        (urls, mutex)
    });
    servers[..down].iter().for_each(Server::kill9);
    let together = Barrier::new(hosts.len());
    let has_one_winner = |round: &usize| {
        let key = format!("job:{round}");
        // The guard is returned, so that the winner holds the lock until all have tried.
        let try_on = |(urls, mutex): &([String; 3], RedisMutex)| {
            together.wait();
            match caller {
                Caller::Library => mutex.try_acquire(&key).unwrap().map(Some),
                Caller::Timer => timer_runs(urls, &key).then_some(None),
            }
        };
        let tried = thread::scope(|scope| {
            hosts.each_ref().map(|host| scope.spawn(|| try_on(host))).map(|it| it.join().unwrap())
        });
        tried.iter().flatten().count() == 1
    };
    (0..rounds).filter(has_one_winner).count()
}

mod timed {
    use super::*;

    #[test]
    fn simultaneous_tries_have_one_winner() {
        for down in [0, 1] {
            assert_eq!(rounds_with_one_winner(5, Caller::Library, BETWEEN_ZONES, down), 5);
        }
    }

    #[test]
    #[ignore = "a measurement that takes minutes"]
    fn one_winner_in_200_rounds() {
        let mut fewest = 200;
        for caller in [Caller::Library, Caller::Timer] {
            for latency in [Duration::ZERO, BETWEEN_ZONES] {
                for down in [0, 1] {
                    let won = rounds_with_one_winner(200, caller, latency, down);
                    println!("{caller:?}, {latency:?} between zones, {down} down: {won} of 200");
                    fewest = fewest.min(won);
                }
            }
        }
        assert_eq!(fewest, 200);
    }
}

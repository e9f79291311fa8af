//! The round trips and commands that `ls` costs, and the tools on a stalled or restarted server.

use crate::support::{call, held, program_at, until, url_of};
use redismutex_testkit::{PATIENCE, Proxy, Server};
use std::collections::HashSet;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

/// Locks that are held or were, as the protocol writes them, without a client for each.
fn grants(server: &Server, name: &str, count: usize, are_held: bool) {
    let script = "for i = 1, tonumber(ARGV[2]) do
        local key = ARGV[1] .. i
        redis.call('SET', 'redismutex:{' .. key .. '}:grant', i .. ' 5 token' .. 'me', 'PX', 600000)
        if ARGV[3] == 'true' then redis.call('SET', key, 'token', 'PX', 600000) end
    end";
    server.admin().cmd(&["EVAL", script, "0", name, &count.to_string(), &are_held.to_string()]);
}

#[test]
fn ls_asks_about_many_locks_at_once() {
    let server = Server::start();
    grants(&server, "lk:", 500, true);
    let proxy = Proxy::start(server.address());
    // One by one, 500 questions would take 100 s.
    proxy.delay_all(Duration::from_millis(100));
    for args in [&["ls"][..], &["ls", "lk:*"]] {
        let began = Instant::now();
        let output = call(&proxy.bare_url(), args);
        assert_eq!(output.stdout.lines().count(), 501, "{output:?}");
        assert!(output.stdout.contains("lk:7 ") && output.stdout.contains(" me "), "{output:?}");
        assert!(began.elapsed() < PATIENCE, "{args:?}: {:?}", began.elapsed());
    }
}

#[test]
fn released_locks_cost_next_to_nothing() {
    let server = Server::start();
    grants(&server, "over:", 20_000, false);
    let _lock = held(&server, "needle", "me");
    // The server's own counter would include the requests of other clients.
    let proxy = Proxy::start(server.address());
    let output = call(&proxy.url(), &["ls"]);
    assert_eq!(output.stdout.lines().count(), 2, "{output:?}");
    let log = proxy.log();
    let names: Vec<_> = log.iter().map(|request| String::from_utf8_lossy(&request[0])).collect();
    assert!(names.len() < 200, "{} commands to find one lock: {names:?}", names.len());
}

#[test]
fn a_lock_is_listed_whatever_may_not_be_asked() {
    let server = Server::start();
    let _lock = held(&server, "build", "me");
    for denied in ["-exists", "-strlen", "-evalsha -eval", "-ttl"] {
        let rules = [&["~*", "&*", "+@all"][..], &denied.split(' ').collect::<Vec<_>>()].concat();
        let url = url_of(&server, "modest", &rules);
        for args in [&["ls"][..], &["ls", "b*"]] {
            let output = call(&url, args);
            assert!(
                output.code == 0 && output.stdout.contains("build"),
                "{denied} {args:?}: {output:?}"
            );
        }
    }
}

#[test]
fn locks_of_other_tenants_are_not_inspected() {
    let server = Server::start();
    grants(&server, "theirs:", 300, true);
    let _lock = held(&server, "ours:1", "me");
    let rules = ["~ours:*", "~redismutex:{ours:*", "&*", "+@all"];
    let url = url_of(&server, "tenant", &rules);
    let admin = server.admin();
    for args in [&["ls"][..], &["ls", "*"]] {
        admin.cmd(&["CONFIG", "RESETSTAT"]);
        let output = call(&url, args);
        assert!(output.code == 0 && output.stdout.contains("ours:1"), "{output:?}");
        assert_eq!(output.stdout.lines().count(), 2, "{output:?}");
        let scripts = ["cmdstat_eval", "cmdstat_evalsha"].map(|it| admin.info("commandstats", it));
        let rejected = |said: &String| !said.contains("rejected_calls=0");
        assert!(!scripts.iter().flatten().any(rejected), "{args:?}: {scripts:?}");
    }
}

#[test]
fn a_server_that_stands_still_ends_every_command() {
    let server = Server::start();
    let _paused = server.pause();
    let calls: [&[&str]; 11] = [
        // A shell asks this one when somebody presses TAB.
        &["__keys"],
        &["ls"],
        &["inspect", "k"],
        &["wait", "k"],
        &["release", "--force", "--yes", "k"],
        &["doctor"],
        &["run", "k", "true"],
        &["run", "--nonblock", "k", "true"],
        &["once", "--every", "2s", "k", "true"],
        &["hold", "--pid", &std::process::id().to_string(), "--nonblock", "k"],
        &["release", "k", "--value", "token"],
    ];
    let start = |args: &&[&str]| {
        program_at(&server.bare_url(), args)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap()
    };
    let mut children: Vec<_> = calls.iter().map(start).collect();
    until("the keys are given up", || children[0].try_wait().unwrap().is_some());
    assert!(children[1].try_wait().unwrap().is_none(), "a TAB takes as long as `ls`");
    for (child, args) in children.iter_mut().zip(calls) {
        until(&format!("{args:?} ends"), || child.try_wait().unwrap().is_some());
        assert_eq!(child.wait().unwrap().code(), Some(69), "{args:?}");
    }
}

#[test]
fn ls_watch_outlives_a_restart_and_says_so() {
    let server = Server::start();
    let log = tempfile::NamedTempFile::new().unwrap();
    let errors = tempfile::NamedTempFile::new().unwrap();
    let _lock = held(&server, "before", "me");
    let mut command = program_at(&server.url(), &["ls", "*", "--watch=0.05"]);
    command.stdout(log.reopen().unwrap()).stderr(errors.reopen().unwrap());
    let mut watching = command.spawn().unwrap();
    let said = |file: &tempfile::NamedTempFile, word| {
        std::fs::read_to_string(file.path()).unwrap().contains(word)
    };
    until("the lock is listed", || said(&log, "before"));
    server.kill9();
    until("the trouble is told", || said(&errors, "as of "));
    server.restart();
    server.admin().cmd(&["SET", "after", "token"]);
    until("a new lock is listed", || said(&log, "after"));
    watching.kill().unwrap();
    watching.wait().unwrap();
    let errors = std::fs::read_to_string(errors.path()).unwrap();
    assert!(errors.lines().count() < 5, "one line for one trouble: {errors}");
}

#[test]
fn ls_watch_into_a_pipe_reads_each_of_many_locks_in_each_refresh() {
    const LOCKS: usize = 1500;
    let server = Server::start();
    grants(&server, "lk:", LOCKS, true);
    let mut command = program_at(&server.url(), &["ls", "--watch=0.05", "--json"]);
    let mut watching = command.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(watching.stdout.take().unwrap()).lines();
    let rows: HashSet<_> = lines.take(2 * LOCKS).map(Result::unwrap).collect();
    watching.kill().unwrap();
    watching.wait().unwrap();
    // Each row has the server's time of its inspection.
    assert_eq!(rows.len(), 2 * LOCKS);
}

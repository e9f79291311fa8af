//! A quorum whose voters differ: in their passwords, or in the settings of their URLs.

#![cfg(target_os = "linux")]

use crate::support::{Logged, call, program_at};
use redismutex_testkit::Server;

const REFUSAL: &str = "refuses the login";

#[test]
fn commands_work_and_warn_once_if_one_voter_has_another_password() {
    let servers = [(); 3].map(|()| Server::start());
    let urls = servers.each_ref().map(Server::url).join(" ");
    servers[0].admin().config_set("requirepass", "another");
    let commands: [(&[&str], i32); 5] = [
        (&["run", "job", "true"], 0),
        (&["ls"], 0),
        (&["inspect", "job"], 0),
        (&["wait", "job"], 0),
        (&["release", "--force", "--yes", "job"], 1),
    ];
    for (command, code) in commands {
        // A refusal that arrives after a short command has ended is not logged.
        let warns = || {
            let ended = call(&urls, command).code(code);
            assert!(ended.stderr.matches(REFUSAL).count() <= 1, "{}", ended.stderr);
            ended.stderr.contains(REFUSAL)
        };
        assert!((0..10).any(|_| warns()), "{command:?} does not warn");
    }
    call(&urls, &["run", "job", "echo", "ran"]).code(0).stdout_has("ran");
    call(&urls, &["pause"]).stdout_has("no pause");

    servers[1].kill9();
    let ended = call(&urls, &["run", "--wait-for-server", "0", "job", "true"]).code(69);
    assert!(!ended.stderr.contains(REFUSAL), "the error says it: {}", ended.stderr);
    call(&urls, &["wait", "job"]).code(69);
    call(&urls, &["pause"]).code(70).stderr_has("NOAUTH");
}

#[test]
fn only_refusals_that_rule_out_a_majority_end_a_leader() {
    let servers = [(); 3].map(|()| Server::start());
    let urls = servers.each_ref().map(|it| it.url() + "&after_restart=grant_at_once").join(" ");
    servers[0].admin().config_set("requirepass", "another");
    servers[1].kill9();
    let command = ["lead", "job", "-c", "echo has started >&2; exec sleep 600"];
    let mut leader = Logged::start(program_at(&urls, &command));
    leader.says("retrying");
    servers[..2].iter().for_each(|voter| leader.says(&voter.address().to_string()));
    servers[1].restart();
    leader.says("has started\n");
    leader.terminate();

    servers[1].admin().config_set("requirepass", "another");
    call(&urls, &command).code(70);
}

#[test]
fn leader_outlasts_a_voter_that_returns_with_a_wrong_setting() {
    let servers =
        [Server::builder().arg("databases", "1").start(), Server::start(), Server::start()];
    let url = |it: &Server| format!("redis://{}/1?after_restart=grant_at_once", it.address());
    let urls = servers.each_ref().map(url).join(" ");
    servers[0].kill9();
    let command = ["lead", "--expiry", "3s", "job", "-c", "echo has started >&2; exec sleep 600"];
    let mut leader = Logged::start(program_at(&urls, &command));
    leader.says("has started\n");
    servers[0].restart();
    servers[1].kill9();
    leader.says("retrying: 1 of 3 servers can be reached");
    leader.terminate();
}

#[test]
fn run_warns_once_if_only_some_urls_ask_for_a_protection() {
    let servers = [(); 3].map(|()| Server::start());
    let mut urls = servers.each_ref().map(Server::url);
    assert_eq!(call(&urls.join(" "), &["run", "job", "true"]).code(0).stderr, "");
    urls[2] += "&after_restart=always_pause";
    let stderr = call(&urls.join(" "), &["run", "job", "true"]).code(0).stderr;
    assert_eq!(stderr.matches("always_pause is missing from URLs 1, 2").count(), 1, "{stderr}");
}

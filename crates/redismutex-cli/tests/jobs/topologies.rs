//! The subcommands on Sentinel, Cluster and a quorum.

#![cfg(target_os = "linux")]

use crate::support::{SHORT_LEASE, becomes_true, output, patience, program, start};
use redismutex_testkit::{Cluster, Sentinels, Server, random_key_named};
use std::process::Command;

/// Whatever the servers are, every command knows the lock that a run holds.
fn every_command_works(urls: &str) {
    let key = random_key_named("several");
    let command = |words: &[&str]| -> Command {
        let mut command = program(words);
        command.env("REDISMUTEX_URL", urls);
        command
    };
    let look = format!("{0} ls; {0} inspect {key}", env!("CARGO_BIN_EXE_redismutex"));
    let run = output(command(&["run", "--label", "me", &key, "--", "sh", "-c", &look]));
    run.code(0).stdout_has(&key).stdout_has("me");
    output(command(&["doctor"])).code(0);
    let dir = tempfile::tempdir().unwrap();
    let up = dir.path().join("up");
    let job = format!("echo > {}; exec sleep 600", up.display());
    let mut holder = start(command(&["run", "--expiry", SHORT_LEASE, &key, "-c", &job]));
    assert!(becomes_true(|| up.exists()), "the holder does not begin");
    let is_busy = || {
        output(command(&["run", "--nonblock", "-E", "75", &key, "--", "true"])).status.code()
            == Some(75)
    };
    assert!(becomes_true(is_busy), "the lock is not busy");
    output(command(&["release", "--force", "--yes", &key])).code(0);
    output(command(&["run", "--wait", patience(), &key, "--", "true"])).code(0);
    assert!(becomes_true(|| holder.0.try_wait().unwrap().is_some()), "it goes on without the lock");
}

#[test]
fn commands_follow_sentinels() {
    every_command_works(&Sentinels::start().url());
}

#[test]
fn commands_find_their_key_in_a_cluster() {
    every_command_works(&Cluster::start().url());
}

#[test]
fn commands_ask_several_servers_that_vote() {
    let servers = [Server::start(), Server::start(), Server::start()];
    every_command_works(&servers.each_ref().map(Server::url).join(" "));
}

#[test]
fn several_options_name_several_servers() {
    let servers = [Server::start(), Server::start(), Server::start()];
    let urls = servers.each_ref().map(Server::url);
    let words: Vec<_> = urls.iter().flat_map(|url| ["--url", url]).collect();
    servers[0].kill9();
    output(program(&[&["run"], &*words, &["key", "--", "true"]].concat())).code(0);
}

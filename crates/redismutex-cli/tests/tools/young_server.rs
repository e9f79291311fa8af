//! The tools show the wait at a server that has just started.

use crate::exporter::Exporter;
use crate::support::{
    ENDLESS, Logged, Terminal, call, doctor_without_a_trace, json, keyspace, level, output,
    program_at, remote, until, url_of, young_server,
};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Cluster, ManualSentinel, Proxy, Server};
use std::time::{Duration, Instant, UNIX_EPOCH};

const CAUSE: &str = "the server has just started";
const VARIABLE: &str = "REDISMUTEX_AFTER_RESTART=local";
const SET_BACK: &str = "run_id:1\r\nuptime_in_seconds:-3600\r\n";

/// A proxy that answers `INFO server` with `info`.
fn with_info(server: &Server, info: &'static str) -> Proxy {
    let proxy = Proxy::start(server.address());
    let asks = Matcher::test(|args| args == [b"INFO".to_vec(), b"server".to_vec()]);
    proxy.rule(Rule::when(asks).then(Action::Answer(info)));
    proxy
}

/// With this URL, the server stays young for longer than any wait of a test.
fn always_pausing(url: &str) -> String {
    format!("{url}&longest_lease={ENDLESS}&after_restart=always_pause")
}

/// The same with the default wait.
fn waiting(url: &str) -> String {
    format!("{}&longest_lease={ENDLESS}", remote(url))
}

/// `urls` have one entry for each voter. `state` is that of `pause --json`.
fn every_tool_shows_the_wait(urls: &[String], servers: &[Server], state: &str) {
    let url = &urls.join(" ");
    let always_pauses = url.contains("always_pause");
    let doctor = doctor_without_a_trace(url, servers);
    let levels = ["pause", "acquire"].map(|check| level(&doctor, check));
    assert_eq!(levels, ["remedy", "ok"], "{doctor:?}");
    assert!(!always_pauses || level(&doctor, "uptime") == "ok", "{doctor:?}");
    for said in [&doctor, &call(url, &["pause"])] {
        assert_eq!(said.stdout.contains(VARIABLE), !always_pauses, "{said:?}");
    }
    Terminal::call(url, &["doctor"]).shows("\nNew locks are paused");
    for said in [
        doctor,
        call(url, &["pause"]).code(1),
        call(url, &["pause", "--set-length", "5"]).code(1).stderr_has("nothing was changed"),
        call(url, &["ls"]).code(0),
        call(url, &["inspect", "free"]).code(0),
    ] {
        assert!(said.stdout.contains(CAUSE) && !format!("{said:?}").contains("--end"), "{said:?}");
    }
    for args in [&["ls", "--json"][..], &["inspect", "free", "--json"]] {
        let said = call(url, args).stdout;
        assert_eq!(json(&said)["young"], true, "{said}");
    }
    for status in call(url, &["pause", "--json"]).code(1).stdout.lines().map(json) {
        assert!(status["state"] == state && status["cause"] == "start", "{status}");
        assert_eq!(status["young"], true, "{status}");
    }
    if always_pauses {
        call(url, &["wait", "-w", "0", "free"]).code(69).stderr_has(CAUSE);
    }
    let mut wait = Logged::start(program_at(url, &["wait", "free"]));
    wait.says(CAUSE);
    let exporter = Exporter::start(url);
    until("no lock is grantable", || exporter.tells("redismutex_grantable 0"));
    assert_eq!(keyspace(servers), [].into());

    call(url, &["pause", "--end", "--yes"]).code(0).stdout_has("the pause is ended");
    wait.end().code(0);
    until("locks are grantable", || exporter.tells("redismutex_grantable 1"));
    call(url, &["run", "-n", "free", "true"]).code(0);
}

#[test]
fn young_single_server_is_shown_to_wait() {
    for url_of in [waiting, always_pausing] {
        let server = [young_server()];
        every_tool_shows_the_wait(&[url_of(&server[0].url())], &server, "paused");
    }
}

#[test]
fn young_quorum_is_shown_to_wait() {
    for url_of in [waiting, always_pausing] {
        let servers = [(); 3].map(|()| young_server());
        let urls = servers.each_ref().map(|server| url_of(&server.url()));
        every_tool_shows_the_wait(&urls, &servers, "paused");
    }
}

#[test]
fn young_primary_of_a_sentinel_is_shown_to_wait() {
    for (url_of, state) in [(waiting as fn(&str) -> _, "paused"), (always_pausing, "pending")] {
        let primary = [young_server()];
        let sentinel = ManualSentinel::start(primary[0].address());
        every_tool_shows_the_wait(&[url_of(&sentinel.url())], &primary, state);
    }
}

#[test]
fn young_cluster_is_shown_to_wait() {
    for (url_of, state) in [(waiting as fn(&str) -> _, "paused"), (always_pausing, "pending")] {
        let cluster = Cluster::builder().young().start();
        every_tool_shows_the_wait(&[url_of(&cluster.url())], cluster.servers(), state);
    }
}

#[test]
fn wait_that_a_client_has_recorded_is_not_shown_as_a_pause() {
    let primary = young_server();
    let sentinel = ManualSentinel::start(primary.address());
    let url = waiting(&sentinel.url());
    let job = Logged::start(program_at(&url, &["run", "-n", "job", "true"]));
    job.says(CAUSE);
    assert!(primary.admin().exists("redismutex:{0}:era"));
    for (args, code) in
        [(&["doctor"][..], 1), (&["pause"], 1), (&["ls"], 0), (&["inspect", "k"], 0)]
    {
        let said = call(&url, args).code(code).stdout_has(CAUSE);
        assert!(!format!("{said:?}").contains("--end"), "{said:?}");
    }
}

/// A client that reads the uptime late, or that has a longer lease, records a wait that outlasts
/// the one of these tools.
#[test]
fn recorded_wait_is_shown_as_such_after_the_tools_own_wait() {
    const ERA: &str = "redismutex:{0}:era";
    const MINUTE_US: u64 = 60_000_000;
    let primary = Server::start();
    let sentinel = ManualSentinel::start(primary.address());
    let url = sentinel.url();
    call(&url, &["run", "-n", "job", "true"]).code(0);
    let era = primary.admin().get(ERA).unwrap();
    let history = era.split(' ').next().unwrap();
    let this_second_us = UNIX_EPOCH.elapsed().unwrap().as_secs() * 1_000_000;
    let (since, over) = (this_second_us - 1, this_second_us + 10 * MINUTE_US);
    primary.admin().cmd(&["SET", ERA, &format!("{history} {over} {since} 600000 1")]);

    for args in [&["ls"][..], &["inspect", "free"]] {
        call(&url, args).code(0).stdout_has(CAUSE);
    }
    let mut wait = Logged::start(program_at(&url, &["wait", "-w", "0", "free"]));
    wait.says(CAUSE);
    call(&url, &["pause", "--end", "--yes"]).code(0);
    wait.end().code(0);
}

#[test]
fn local_server_is_shown_to_grant_after_three_seconds() {
    let server = young_server();
    let url = format!("{}&longest_lease={ENDLESS}", server.url());
    until("the wait is over", || call(&url, &["pause"]).code == 0);
    assert!(!call(&url, &["doctor"]).code(0).stdout.contains(CAUSE));
    call(&url, &["run", "-n", "job", "true"]).code(0).stderr_is("");
}

#[test]
fn failed_proof_does_not_suggest_to_end_the_wait() {
    let server = young_server();
    let said = call(&always_pausing(&server.url()), &["pause", "--prove"]);
    assert!(!said.code(1).stderr_has("has just started").stderr.contains("--end"));
}

#[test]
fn doctor_shows_the_wait_to_a_user_without_the_era_record() {
    let server = young_server();
    let url = url_of(&server, "app", &["~app:*", "&*", "+@all", "-scan"]);
    let said = call(&always_pausing(&url), &["doctor", "app:*"]).stdout_has(CAUSE);
    assert!(!said.stdout.contains("--end"), "{said:?}");
}

#[test]
fn wait_lasts_a_minute_without_longest_lease_whatever_is_stored() {
    let server = young_server();
    let url = server.url() + "&after_restart=always_pause";
    until("the default wait is over", || {
        call(&server.url(), &["pause", "--set-length", "1"]).code == 0
    });
    let said = call(&url, &["pause"]).code(1);
    said.stdout_has("until the server has run for 1m 00s").stdout_has("length  1.0s, set by");
    call(&url, &["doctor"]).code(1).stdout_has("after a restart, new locks wait for 1m 00s");

    // The minute that such a client stores is its own, and no other client's.
    server.restart_empty();
    call(&url, &["pause", "--end", "--yes"]).code(0);
    let said = call(&url, &["pause"]).code(0).stdout_has("length  1m 00s");
    assert!(!said.stdout.contains("mix"), "{said:?}");
}

#[test]
fn doctor_warns_of_an_uptime_that_stands_still_or_is_missing() {
    let server = young_server();
    for (info, words) in [
        ("run_id:1\r\nuptime_in_seconds:0\r\n", "stands still at 0 s"),
        (SET_BACK, "clock was set back"),
        ("run_id:1\r\n", "no new client waits"),
    ] {
        let proxy = with_info(&server, info);
        let said = call(&always_pausing(&proxy.url()), &["doctor"]).stdout_has(words);
        assert_ne!(level(&said, "uptime"), "ok");
    }
}

#[test]
fn negative_uptime_counts_as_a_start() {
    let server = young_server();
    let proxy = with_info(&server, SET_BACK);
    let said = call(&always_pausing(&proxy.url()), &["run", "-n", "key", "true"]).code(69);
    said.stderr_has("clock").stderr_has("--wait-out-pause").stderr_has("restart the server");
    let began = Instant::now();
    let plain = format!("{}&longest_lease=1", proxy.url());
    call(&plain, &["run", "-n", "key", "true"]).code(0).stderr_has("clock");
    assert!(began.elapsed() >= Duration::from_secs(3));

    let url = proxy.url() + "&longest_lease=3&after_restart=always_pause";
    let began = Instant::now();
    output(program_at(&url, &["run", "-n", "--wait-out-pause", "other", "true"])).code(0);
    assert!(began.elapsed() >= Duration::from_secs(3));
}

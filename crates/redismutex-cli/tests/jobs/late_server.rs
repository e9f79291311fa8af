//! Jobs at a server that accepts connections, but cannot answer for their key yet.

#![cfg(target_os = "linux")]

use crate::support::{ENDLESS, Logged, output, program_at};
use redismutex_testkit::proxy::{Action, Matcher, Proxy, Rule};
use redismutex_testkit::{Cluster, Server, patient};
use std::time::Duration;

const LOADING: &str = "LOADING Redis is loading the dataset in memory";
/// Longer than the library retries a try.
const DELAY: Duration = Duration::from_secs(4);

fn scripts() -> Matcher {
    Matcher::command("EVAL").or(Matcher::command("EVALSHA"))
}

fn refusing(server: &Server, error: &'static str) -> Proxy {
    let proxy = Proxy::start(server.address());
    proxy.rule(Rule::when(scripts().or(Matcher::command("GET"))).then(Action::Refuse(error)));
    proxy
}

/// Starts each form of a job that may wait for the server, and calls `mend` after [`DELAY`].
fn assert_jobs_outlast_the_delay(url: &str, mend: impl FnOnce()) {
    let forms: [&[&str]; 8] = [
        &["run", "-n", "--wait-for-server", ENDLESS, "--wait-out-pause", "--quiet-busy"],
        &["run", "-w", "1", "--wait-for-server", ENDLESS],
        &["run", "-n", "--wait-for-server", ENDLESS, "--also", "{job}:other"],
        &["once", "--every", "1d", "-n", "--wait-for-server", ENDLESS],
        &["once", "--every", "1d", "--wait-for-server", ENDLESS],
        &["once", "--every", "1d", "-w", ENDLESS],
        &["once", "--every", "500w"],
        &["lead"],
    ];
    let start = |(at, form): (usize, &&[&str])| {
        Logged::start(program_at(
            url,
            &[form, &[&*format!("{{job}}:{at}"), "echo", "ran"][..]].concat(),
        ))
    };
    let mut jobs: Vec<_> = forms.iter().enumerate().map(start).collect();
    std::thread::sleep(DELAY);
    mend();
    jobs.iter_mut().for_each(|job| _ = job.end().code(0).stdout_is("ran\n"));
}

#[test]
fn wait_for_the_server_lasts_while_it_loads() {
    let server = Server::start();
    let proxy = refusing(&server, LOADING);
    // A server that loads nothing looks like one that has lost its data.
    let url = proxy.url() + "&after_failover=grant_at_once";
    let mut others = [&["wait", "free"][..], &["hold", "--pid", "0", "--max-hold", "5", "held"]]
        .map(|words| Logged::start(program_at(&url, &[words, &["-w", ENDLESS]].concat())));
    assert_jobs_outlast_the_delay(&url, || proxy.clear_rules());
    others.iter_mut().for_each(|it| _ = it.end().code(0));
}

#[test]
fn wait_for_the_server_lasts_while_the_shard_of_the_key_is_down() {
    let cluster = Cluster::start();
    let shard = cluster.owner_of_key("{job}");
    let other = cluster.servers().iter().find(|it| it.port() != shard.port()).unwrap();
    shard.kill9();
    let url = patient(format!("redis+cluster://{}?after_failover=grant_at_once", other.address()));
    assert_jobs_outlast_the_delay(&url, || shard.restart());
}

#[test]
fn wait_for_the_server_lasts_while_a_quorum_loads() {
    let servers = [(); 3].map(|()| Server::start());
    let proxies = servers.each_ref().map(|server| refusing(server, LOADING));
    let urls = proxies.each_ref().map(|it| it.url() + "&after_failover=grant_at_once").join(" ");
    let words = ["run", "-n", "--wait-for-server", ENDLESS, "job", "echo", "ran"];
    let mut job = Logged::start(program_at(&urls, &words));
    job.says("LOADING");
    proxies.iter().for_each(Proxy::clear_rules);
    job.end().code(0).stdout_is("ran\n");
}

#[test]
fn wait_for_the_server_ends_at_its_time_or_at_a_signal() {
    let server = Server::start();
    let proxy = refusing(&server, LOADING);
    let job =
        |time| program_at(&proxy.url(), &["run", "-n", "--wait-for-server", time, "k", "true"]);
    let mut endless = Logged::start(job(ENDLESS));
    output(job("3")).code(69).stderr_has("LOADING");
    endless.says("LOADING");
    endless.terminate().code(143);
}

#[test]
fn job_does_not_wait_for_a_server_that_has_answered() {
    for error in ["OOM command not allowed", "NOREPLICAS Not enough good replicas to write"] {
        let server = Server::start();
        let proxy = Proxy::start(server.address());
        proxy.rule(Rule::when(scripts()).then(Action::Refuse(error)));
        let job =
            program_at(&proxy.url(), &["run", "-n", "--wait-for-server", ENDLESS, "k", "true"]);
        Logged::start(job).end().code(69).stderr_has(error);
    }
}

#[test]
fn once_without_a_wait_asks_a_loading_server_only_briefly() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let refusals = proxy.rule(Rule::when(scripts()).then(Action::Refuse(LOADING)));
    output(program_at(&proxy.url(), &["once", "--every", "1d", "-n", "k", "true"])).code(69);
    assert!(refusals.fired() < 5, "{} requests", refusals.fired());
}

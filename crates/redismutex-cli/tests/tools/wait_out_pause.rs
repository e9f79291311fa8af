//! Jobs that start during a failover pause.

use crate::support::{ENDLESS, Logged, SHORT_LEASE, call, program_at, until};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::{Sentinels, Server};
use std::time::{Duration, Instant};

/// Runs `forget`, and returns once a client has begun the pause.
fn pause(url: &str, lease: &str, forget: impl FnOnce()) {
    let expiry = redismutex_core::parse_duration(lease).unwrap();
    let mutex = RedisMutex::builder(url).expiry(expiry).connect().unwrap();
    mutex.acquire("warm").unwrap().release().unwrap();
    forget();
    until("it pauses", || mutex.try_acquire("free").is_err_and(|it| it.retry_after().is_some()));
}

#[test]
fn one_of_two_hosts_runs_the_job_after_an_unproved_failover() {
    let sentinels = Sentinels::start();
    let url = format!("{}&longest_lease={SHORT_LEASE}", sentinels.url());
    pause(&url, SHORT_LEASE, || {
        let old = sentinels.primary();
        sentinels.replicas()[0].wait_until_linked(old);
        old.kill9();
        let _ = sentinels.replacement_of(old);
    });
    let args = ["run", "-n", "--wait-out-pause", "-E", "75", "--min-hold", ENDLESS, "job", "true"];
    let hosts = [(); 2].map(|()| Logged::start(program_at(&url, &args)));
    let plain = call(&url, &["run", "-n", "job", "true"]);
    assert!(plain.code == 69 && plain.stderr.contains("after a failover,"), "{plain:?}");
    let mut hosts = hosts.map(|mut host| host.end());
    hosts.sort_by_key(|host| host.code);
    assert_eq!([hosts[0].code, hosts[1].code], [0, 75], "{hosts:?}");
    for host in hosts {
        assert_eq!(host.stderr.matches("`redismutex pause`").count(), 1, "{host:?}");
    }
}

#[test]
fn try_on_a_quorum_waits_out_the_pause() {
    let servers = [(); 3].map(|()| Server::start());
    let urls = servers.each_ref().map(|it| format!("{}&longest_lease={SHORT_LEASE}", it.url()));
    for (server, url) in servers.iter().zip(&urls) {
        pause(url, SHORT_LEASE, || server.restart_empty());
    }
    let words = ["run", "-n", "--wait-out-pause", "job", "true"];
    call(&urls.join(" "), &words).code(0);
}

#[test]
fn timeout_runs_only_after_the_pause() {
    let server = Server::start();
    let url = format!("{}&longest_lease={ENDLESS}", server.url());
    pause(&url, ENDLESS, || server.restart_empty());
    let began = Instant::now();
    let args = ["once", "--every", "1h", "-w", "2", "--wait-out-pause", "job", "true"];
    let mut host = Logged::start(program_at(&url, &args));
    host.says("`redismutex pause`");
    // Longer than its timeout, which must not run.
    std::thread::sleep(Duration::from_millis(2500));
    server.admin().cmd(&["SET", "job", "other"]);
    assert_eq!(call(&url, &["pause", "--end", "--yes"]).code, 0);
    let output = host.end();
    assert_eq!(output.code, 1, "{output:?}");
    assert!(began.elapsed() > Duration::from_millis(3300), "{:?}", began.elapsed());
}

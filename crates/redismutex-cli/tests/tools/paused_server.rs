//! The tools report a server's failover pause.

use crate::exporter::Exporter;
use crate::exporter_grants::becomes;
use crate::support::{Logged, call, patience, program_at, told, until, until_paused};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::{LONG_LEASE, Sentinels, Server};
use std::time::Duration;

/// Lets the servers at `url` forget, which a client notices; then looks. They pause for a minute.
fn every_command_says_so(url: &str, forget: impl FnOnce()) {
    let builder = RedisMutex::builder(url).expiry(Duration::from_secs(60));
    let mutex = builder.connect().unwrap();
    mutex.acquire("free").unwrap().release().unwrap();
    forget();
    until_paused(&mutex, "free");
    call(url, &["doctor"]).code(1).stdout_has("paused for");
    for args in [&["ls"][..], &["ls", "*"], &["inspect", "free"]] {
        let output = call(url, args);
        assert!(output.code == 0 && output.stdout.contains("paused for"), "{args:?}: {output:?}");
    }
    assert_eq!(told(&call(url, &["ls", "--json"]).stdout), ["settling"]);
    // A holder that was forgotten may be at work.
    Logged::start(program_at(url, &["wait", "free"])).says("paused for");
    let said = call(url, &["wait", "-w", "0", "-E", "75", "free"]).code(69);
    assert!(!said.stderr_has("paused for").stderr.contains("not free"));
}

#[test]
fn server_that_lost_its_data_is_shown_to_pause() {
    let server = Server::start();
    every_command_says_so(&server.url(), || server.restart_empty());
}

#[test]
fn waiter_that_skips_the_pause_names_the_fault_that_delays_it() {
    let server = Server::start();
    let mutex = RedisMutex::builder(server.url()).expiry(LONG_LEASE).connect().unwrap();
    mutex.acquire("free").unwrap().release().unwrap();
    server.restart_empty();
    until_paused(&mutex, "free");
    server.admin().cmd(&["CONFIG", "SET", "min-replicas-to-write", "1"]);

    let url = server.url() + "&after_failover=grant_at_once";
    let job = ["run", "--wait-for-server", patience(), "free", "true"];
    let mut waiter = Logged::start(program_at(&url, &job));
    until("the status line names the fault", || {
        let names_it = |line: &str| line.contains("waiting for") && line.contains("NOREPLICAS");
        waiter.said().lines().any(names_it)
    });
    server.admin().cmd(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    let said = waiter.end().code(0).stderr;
    assert!(!said.contains("paused for"), "{said}");
}

#[test]
fn restart_with_data_pauses_for_the_stored_length() {
    let server = Server::builder().persist(true).start();
    let url = server.url();
    call(&url, &["pause", "--set-length", "10m", "--yes"]).code(0);
    server.restart();
    // No client has begun the pause, so it is still to come.
    call(&url, &["pause"]).code(1).stdout_has("the next acquire meets a pause of up to");
    call(&url, &["doctor"]).code(1).stdout_has("paused for");
    let exporter = Exporter::start(&format!("{url}&longest_lease=10m"));
    becomes(&exporter, 0, "the server is young");
    call(&url, &["run", "-n", "-E", "75", "job", "true"]).code(69).stderr_has("paused for");
    let said = call(&url, &["pause"]).code(1).stdout_has("the pause ends by itself");
    assert!(!said.stdout.contains("more than the length"), "{said:?}");
}

#[test]
fn doctor_tells_how_to_end_a_long_pause() {
    let server = Server::start();
    let url = server.url();
    let day = Duration::from_secs(24 * 3600);
    let mutex = RedisMutex::builder(&*url).expiry(day).longest_lease(day).connect().unwrap();
    mutex.acquire("old").unwrap().release().unwrap();
    server.restart_empty();
    until_paused(&mutex, "old");
    drop(mutex);
    assert_eq!(call(&url, &["run", "-n", "new", "true"]).code, 69);
    let output = call(&url, &["doctor"]);
    assert!(output.stdout.contains("redismutex pause --end"), "{output:?}");
    assert_eq!(call(&url, &["pause", "--end", "--yes"]).code, 0);
    let output = call(&url, &["run", "-n", "new", "true"]);
    assert_eq!(output.code, 0, "{output:?}");
}

#[test]
fn new_primary_is_shown_to_pause() {
    let sentinels = Sentinels::start();
    every_command_says_so(&sentinels.url(), || {
        let old = sentinels.primary();
        sentinels.replicas()[0].wait_until_linked(old);
        old.kill9();
        let _ = sentinels.replacement_of(old);
    });
}

/// An operator has to know when the next server may be restarted.
#[test]
fn doctor_names_the_server_of_a_quorum_that_pauses() {
    let servers = [(); 3].map(|()| Server::start());
    let [first, second, third] = servers.each_ref().map(Server::url);
    let mutex = RedisMutex::builder(&first).node(&second).node(&third).connect().unwrap();
    let has_era = || {
        let _ = mutex.try_acquire("key");
        servers[1].admin().exists("redismutex:{0}:era")
    };
    until("the client knows the server", has_era);
    servers[1].restart_empty();
    until("it pauses", has_era);
    let output = call(&first, &["doctor", "--url", &first, "--url", &second, "--url", &third]);
    let line = output.stdout.lines().find(|line| line.contains("accepts no new locks: "));
    assert!(line.is_some_and(|it| it.contains(&servers[1].address().to_string())), "{output:?}");
}

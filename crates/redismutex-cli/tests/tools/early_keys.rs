//! The commands during a pause in which keys with short leases open before the others.

use crate::exporter::Exporter;
use crate::support::{Logged, call, json, patience, program_at, row, told, until};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::{ManualSentinel, Server};
use serde_json::Value;
use std::time::{Duration, Instant};

const LEASES: &str = "redismutex:{0}:leases";
const FIRST_GAUGE: &str = "redismutex_pause_first_keys_left_seconds";
const WHOLE_GAUGE: &str = "redismutex_pause_left_seconds";

/// Declares a lease of a minute for `report:*`, and makes the hash old enough to count.
pub(crate) fn declare_a_minute(url: &str, primary: &Server) {
    call(url, &["run", "--expiry", "1m", "report:1", "true"]).code(0);
    primary.admin().cmd(&["HSET", LEASES, "born", "1"]);
}

fn pause_json(url: &str) -> Value {
    let said = call(url, &["pause", "--json"]).code(1);
    json(&said.stdout)
}

fn seconds(field: &Value) -> f64 {
    field.as_f64().unwrap() / 1000.0
}

/// Runs `fault`, after which the key of a short lease must open in `after`, and `report:2` not.
fn each_command_goes_by_its_key(url: &str, primary: &Server, after: f64, fault: impl FnOnce()) {
    declare_a_minute(url, primary);
    let mutex = RedisMutex::connect(url).unwrap();
    mutex.acquire("invoice:1").unwrap().release().unwrap();
    let began = Instant::now();
    fault();
    until("it pauses", || {
        mutex.try_acquire("invoice:1").is_err_and(|it| it.retry_after().is_some())
    });
    let waiters: [&[&str]; 4] = [
        &["wait", "invoice:2"],
        &["run", "--expiry", "7s", "-w", patience(), "invoice:3", "true"],
        &["run", "--expiry", "7s", "-n", "--wait-out-pause", "invoice:4", "true"],
        &["once", "--expiry", "7s", "--every", "3285d", "invoice:5", "true"],
    ];
    let waiters = waiters.map(|args| (args, Logged::start(program_at(url, args))));
    let exporter = Exporter::start(url);

    let pause = pause_json(url);
    let (first, whole) = (seconds(&pause["first_keys_left_ms"]), seconds(&pause["left_ms"]));
    assert!(first <= after + 0.01 && whole - first >= 59.0 - after, "{pause}");
    call(url, &["pause"]).stdout_has("paused for up to").stdout_has("leases of at most 7s ");

    for (args, mut waiter) in waiters {
        let said = waiter.end();
        assert_eq!(said.code, 0, "{args:?}: {said:?}");
        assert!(began.elapsed() >= Duration::from_secs_f64(after), "{args:?}");
    }
    // At a restarted server, a wait for its age would have taken 30 s.
    assert!(seconds(&pause_json(url)["left_ms"]) > 32.0, "{:?}", began.elapsed());
    assert_eq!(pause_json(url)["first_keys_left_ms"], 0);
    let settles = |key| json(&call(url, &["inspect", "--json", key]).stdout)["settles_ms"].clone();
    assert!(settles("invoice:1").is_null() && settles("report:2").is_u64());
    call(url, &["wait", "-w", "0", "report:2"]).code(69);

    let _held = mutex.acquire("invoice:1").unwrap();
    for command in ["pause", "ls", "doctor"] {
        call(url, &[command]).stdout_has("paused for up to").stdout_has("at most 7s are open");
    }
    let listed = call(url, &["ls", "--json"]).stdout;
    assert_eq!(told(&listed), ["listed", "ran", "settling"]);
    let settling = json(listed.lines().last().unwrap());
    assert!(settling["first_keys_left_ms"] == 0 && seconds(&settling["settles_ms"]) > 0.0);
    until("the first keys are open", || exporter.value(FIRST_GAUGE) == Some(0.0));
    assert!(exporter.value(WHOLE_GAUGE) > Some(0.0) && exporter.tells("redismutex_grantable 0"));

    call(url, &["pause", "--end", "--yes"]).code(0);
    until("the pause is over", || exporter.value(WHOLE_GAUGE) == Some(0.0));
}

#[test]
fn commands_go_on_one_lease_after_a_restart() {
    let server = Server::builder().persist(true).start();
    each_command_goes_by_its_key(&server.url(), &server, 7.0, || server.restart());
}

#[test]
fn commands_go_on_ten_seconds_later_after_a_promotion() {
    let old = Server::start();
    let new = Server::replica_of(&old);
    let sentinel = ManualSentinel::start(old.address());
    each_command_goes_by_its_key(&sentinel.url(), &old, 17.0, || {
        new.wait_until_caught_up(&old);
        old.kill9();
        new.promote();
        sentinel.name(new.address());
    });
}

#[test]
fn pause_that_no_client_has_begun_shows_both_ends() {
    let server = Server::builder().persist(true).start();
    let url = server.url();
    declare_a_minute(&url, &server);
    server.restart();
    let pause = pause_json(&url);
    assert_eq!(pause["state"], "pending");
    assert!(seconds(&pause["first_keys_left_ms"]) <= 7.01 && seconds(&pause["left_ms"]) > 30.0);
    let said = call(&url, &["pause"]).stdout_has("leases of at most 7s ");
    assert!(!said.stdout.contains("this address has just moved"), "{said:?}");
}

#[test]
fn doctor_foretells_the_wait_that_the_settings_of_all_clients_give() {
    let server = Server::start();
    let sentinel = ManualSentinel::start(server.address());
    let url = sentinel.url();
    declare_a_minute(&url, &server);
    let foretells = |url: &str, wait: &str| {
        let doctor = call(url, &["doctor"]);
        let text = row(&doctor, "unplanned").split(" - ").next().unwrap();
        assert!(text.ends_with(&format!("new locks wait for {wait}")), "{url}: {doctor:?}");
        doctor
    };
    foretells(&url, "17s or longer").stdout_has("a longer lease wait for up to 1m 00s");
    foretells(&format!("{url}&expiry=30"), "40s or longer");
    foretells(&server.url(), "7.0s or longer");
    foretells(&format!("{url}&longest_lease=50"), "1m 00s");
    foretells(&format!("{url}&after_restart=always_pause"), "1m 00s");
    // The calls above have changed nothing.
    foretells(&url, "17s or longer");

    call(&format!("{url}&longest_lease=60"), &["run", "job", "true"]).code(0);
    foretells(&url, "1m 00s").stdout_has("a client has relied on the whole pause");
}

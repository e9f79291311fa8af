//! What the commands do with the hash in which clients declare their longer leases.

use crate::exporter::Exporter;
use crate::support::{Logged, call, doctor_without_a_trace, held, json, program_at, until};
use redismutex_core::protocol::failover::declaration::Family;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{ManualSentinel, PATIENCE, Proxy, Server};

const LEASES: &str = "redismutex:{0}:leases";

fn naming(key: &'static str) -> Matcher {
    Matcher::test(move |words| {
        words[0].starts_with(b"EVAL") && words.get(3).is_some_and(|it| it == key.as_bytes())
    })
}

fn field(server: &Server, name: &str) -> Option<String> {
    server.admin().cmd(&["HGET", LEASES, name]).text()
}

#[test]
fn declaration_of_run_takes_no_round_trip() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    // The first run also loads the scripts.
    for _ in 0..2 {
        proxy.clear_log();
        call(&proxy.url(), &["run", "--expiry", "7s", "job", "true"]).code(0);
    }
    let without_declaration = proxy.log().len();
    assert!(!server.admin().exists(LEASES));

    proxy.clear_log();
    let holding = proxy.rule(Rule::when(naming(LEASES)).then(Action::HoldReply));
    let mut run = Logged::start(program_at(&proxy.url(), &["run", "job", "true"]));
    assert!(holding.wait_fired(PATIENCE));
    assert!(proxy.wait_for(&naming("job"), 1, PATIENCE), "the acquire waits for the declaration");
    proxy.let_go();
    run.end().code(0);
    assert_eq!(proxy.log().len(), without_declaration + 1);
    assert!(field(&server, &Family::of(b"job").field()).is_some_and(|it| it.starts_with("30 ")));
}

#[test]
fn status_of_run_names_the_replica_that_holds_up_its_first_long_lease() {
    let server = Server::start();
    let replica = Server::replica_of(&server);
    replica.wait_until_caught_up(&server);
    // Without WAIT, no replica can confirm the declaration.
    server.admin().acl_setuser("default", &["-wait"]);
    let url = server.url();
    let mut plain = Logged::start(program_at(&url, &["run", "-n", "report", "true"]));
    let mut as_json = Logged::start(program_at(&url, &["run", "--json", "backup", "true"]));
    let plain = plain.end().code(0).stderr_has("the first lease of its length").stderr;
    assert_eq!(plain.lines().count(), 1, "{plain}");
    let events = as_json.end().code(0).stderr;
    let waiting = events.lines().map(json).find(|event| event["event"] == "waiting").unwrap();
    assert!(waiting["message"].to_string().contains("the first lease of its length"), "{events}");
    assert!(!events.contains("just started") && !events.contains("are paused"), "{events}");
}

#[test]
fn setting_the_length_forgets_the_declarations() {
    let server = Server::start();
    call(&server.url(), &["run", "job", "true"]).code(0);
    server.admin().cmd(&["HSET", LEASES, "born", "1"]);
    assert!(field(&server, "greatest").is_some());
    call(&server.url(), &["pause", "--set-length", "7s"]).code(0);
    for name in ["greatest", &Family::of(b"job").field()] {
        assert_eq!(field(&server, name), None, "{name}");
    }
    // An empty hash of that age would let every key open early.
    assert_ne!(field(&server, "born").as_deref(), Some("1"));
}

#[test]
fn doctor_declares_nothing() {
    let server = [Server::start()];
    let sentinel = ManualSentinel::start(server[0].address());
    let examine = || {
        for url in [server[0].url(), sentinel.url()] {
            for setting in ["", "&expiry=30", "&longest_lease=60"] {
                doctor_without_a_trace(&format!("{url}{setting}"), &server);
            }
        }
    };
    examine();
    call(&server[0].url(), &["run", "job", "true"]).code(0);
    examine();
}

#[test]
fn scans_do_not_take_the_hash_for_a_lock() {
    let server = Server::start();
    let _lock = held(&server, "job:1", "me");
    assert!(server.admin().exists(LEASES));
    for args in [&["ls", "--json"][..], &["ls", "--json", "*"]] {
        let listed = call(&server.url(), args).code(0).stderr_is("").stdout;
        assert_eq!(json(&listed)["key"], "job:1", "{args:?}");
    }
    call(&server.url(), &["ls", "--json", "redismutex:*"]).code(0).stdout_is("");
    let exporter = Exporter::with_args(&server.url(), &["*"]);
    until("it has scanned", || exporter.tells("redismutex_locks_held{prefix=\"job\"} 1.0"));
    assert_eq!(exporter.value("redismutex_locks_held{prefix=\"redismutex\"}"), None);
}

//! `pause` mentions the wait of a client that has fallen back at a server that has just started.

use crate::support::{ENDLESS, call, json, remote, until, url_of, young_server};
use redismutex_testkit::patient;

const WAIT: &str = "wait after each start";
const NO_END: &str = "even after `pause --end`";

/// With this URL, the server stays young for longer than any wait of a test.
fn always_pausing(url: &str) -> String {
    format!("{url}&longest_lease={ENDLESS}&after_restart=always_pause")
}

#[test]
fn wait_is_mentioned_where_the_pause_cannot_be_read() {
    let server = young_server();
    for rule in ["-eval", "-time"] {
        let plain = url_of(&server, "app", &["~*", "&*", "+@all", rule]);
        for words in [&["pause"][..], &["pause", "--end", "--yes"]] {
            let without_wait = call(&(patient(&plain) + "&after_failover=grant_at_once"), words);
            assert!(!without_wait.stderr.contains(WAIT), "{without_wait:?}");
            let said = call(&always_pausing(&plain), words).code(without_wait.code);
            said.stdout_is("").stderr_has(WAIT).stderr_has(NO_END);
        }
    }
}

#[test]
fn wait_outlasts_the_end_of_the_pause_and_leaves_the_exit_code_alone() {
    let server = young_server();
    let url = always_pausing(&server.url());
    call(&url, &["pause", "--end", "--yes"]).code(0).stdout_has(WAIT).stdout_has(NO_END);
    call(&url, &["pause"]).code(0).stdout_has("no pause").stdout_has(WAIT);
    assert_eq!(json(&call(&url, &["pause", "--json"]).code(0).stdout)["state"], "open");
    let without_time = url_of(&server, "app", &["~*", "&*", "+@all", "-time"]);
    call(&always_pausing(&without_time), &["run", "-n", "key", "true"]).code(69);
}

#[test]
fn wait_is_mentioned_only_at_a_young_server() {
    let server = young_server();
    let mentions = |query: String| {
        call(&format!("{}&{query}", remote(&server.url())), &["pause"]).stdout.contains(WAIT)
    };
    assert!(mentions(format!("longest_lease={ENDLESS}&acknowledged_by=1")));
    // Without that setting, all clients wait, which the first line says.
    assert!(!mentions(format!("longest_lease={ENDLESS}")));
    until("the server is old", || !mentions("longest_lease=1&acknowledged_by=1".into()));
}

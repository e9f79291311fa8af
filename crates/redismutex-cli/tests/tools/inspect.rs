//! `inspect` shows a lock's holder and waiters, but never the value of a key.

use crate::support::{call, client, held, json, until};
use redismutex_testkit::Server;
use std::thread;

#[test]
fn inspect_shows_the_holder_and_the_waiters_in_order() {
    let server = Server::start();
    let url = server.url();
    call(&url, &["inspect", "build"]).code(0).stdout_has("nobody");
    let first = held(&server, "build", "first");
    thread::scope(|scope| {
        for (place, label) in ["second", "third"].into_iter().enumerate() {
            let server = &server;
            scope.spawn(move || drop(client(server, label).acquire("build").unwrap()));
            until("it waits", || {
                json(&call(&url, &["inspect", "build", "--json"]).stdout)["waiting"] == place + 1
            });
        }
        let seen = json(&call(&url, &["inspect", "build", "--json"]).stdout);
        assert_eq!(seen["holder"]["label"], "first");
        assert_eq!(seen["holder"]["fence"], first.fence().map(u64::from).unwrap());
        let labels = seen["waiters"].as_array().unwrap().iter().map(|it| it["label"].as_str());
        assert_eq!(labels.collect::<Vec<_>>(), [Some("second"), Some("third")]);
        let shown = call(&url, &["inspect", "build"]).code(0).stdout;
        let at = |word: &str| shown.find(word).unwrap_or_else(|| panic!("no {word}: {shown}"));
        assert!(at("first") < at("1.  second") && at("second") < at("2.  third"), "{shown}");
        first.release().unwrap();
    });
    let free = call(&url, &["inspect", "build"]);
    assert!(free.code == 0 && free.stdout.contains("nobody"), "{free:?}");
}

#[test]
fn no_value_is_shown() {
    let server = Server::start();
    server.admin().cmd(&["SET", "session:7", "a-secret"]);
    let lock = held(&server, "session:8", "me");
    let calls: [&[&str]; 5] = [
        &["ls", "*"],
        &["ls", "*", "--json"],
        &["inspect", "session:7"],
        &["inspect", "session:7", "--json"],
        &["inspect", "session:8", "--json"],
    ];
    for args in calls {
        let shown = call(&server.url(), args).code(0).stdout;
        assert!(!shown.contains("a-secret") && !shown.contains(lock.value()), "{args:?}: {shown}");
    }
    assert!(call(&server.url(), &["inspect", "session:7"]).stdout.contains("unknown"));
}

//! The tools on keys, labels and values of any length and with any bytes.

use crate::support::{Bench, call, held, output};
use redismutex_testkit::Server;
use serde_json::Value;
use std::collections::BTreeSet;

/// More than a width in a format string may be.
const LONG: usize = 70_000;

#[test]
fn text_of_any_length_breaks_no_command() {
    let server = Server::start();
    let url = server.url();
    let (long_key, long_label) = ("k".repeat(LONG), "l".repeat(LONG));
    let _lock = held(&server, &long_key, "me");
    // As a client of another kind may write it.
    let grant = format!("1790000000000000 5 token{long_label}");
    server.admin().cmd(&["SET", "short", "token", "PX", "60000"]);
    server.admin().cmd(&["SET", "redismutex:{short}:grant", &grant, "PX", "60000"]);
    let calls: [&[&str]; 7] = [
        &["ls"],
        &["ls", "*"],
        &["inspect", &long_key],
        &["inspect", "short"],
        &["wait", "-w", "0", "-E", "0", "short"],
        &["release", "--force", "--yes", "short"],
        &["release", "--force", "--yes", &long_key],
    ];
    for args in calls {
        let output = call(&url, args);
        assert_eq!((output.code, &*output.stderr), (0, ""), "{:?}", &args[..1]);
        let longest = output.stdout.lines().map(str::len).max().unwrap_or_default();
        assert!(longest < 500, "{:?} writes a line of {longest} bytes", &args[..1]);
    }
}

#[test]
fn keys_that_are_no_text_are_told_apart() {
    let server = Server::start();
    let admin = server.admin();
    for key in [&b"job:\xfe"[..], b"job:\xff"] {
        admin.cmd(&[b"SET".as_slice(), key, b"token"]);
    }
    let listed = call(&server.url(), &["ls", "job:*"]).stdout;
    assert!(listed.contains(r"job:\xfe") && listed.contains(r"job:\xff"), "{listed}");
    let objects = call(&server.url(), &["ls", "job:*", "--json"]).stdout;
    let exact = objects.lines().map(|line| {
        serde_json::from_str::<Value>(line).unwrap()["key_base64"].as_str().unwrap().to_owned()
    });
    assert_eq!(exact.collect::<Vec<_>>(), ["am9iOv4=", "am9iOv8="]);
}

#[test]
fn json_steers_no_terminal_and_stays_exact() {
    let server = Server::start();
    let (key, label) = ("build\u{9b}2J\u{202e}", "\u{1b}]0;owned\u{7}");
    let _lock = held(&server, key, label);
    for args in [&["ls", "--json"][..], &["inspect", "--json", key]] {
        let shown = call(&server.url(), args).stdout;
        assert!(
            shown.trim_end().chars().all(|it| !it.is_control() && it != '\u{202e}'),
            "{shown:?}"
        );
        let object: Value = serde_json::from_str(&shown).unwrap();
        assert_eq!(object["key"], key);
        assert!(object["label"] == label || object["holder"]["label"] == label, "{object}");
    }
}

#[test]
fn keys_that_differ_in_white_space_get_different_rows() {
    let server = Server::start();
    let long = |middle| format!("{0}{middle}{0}", "k".repeat(100));
    let (one_space, two_spaces) = (long(" "), long("  "));
    let keys =
        ["a", "a ", " a", "a\r", r"a\r", "a\u{a0}", "a\u{200d}", "\"a \"", "a b", "a\u{a0}b"];
    let keys = [&keys[..], &[&one_space, &two_spaces]].concat();
    for key in &keys {
        server.admin().cmd(&["SET", key, "token"]);
    }
    let listed = call(&server.url(), &["ls", "*"]).stdout;
    let cells = listed.lines().skip(1).map(|row| row.split("another program").next().unwrap());
    let visible = cells.map(|cell| cell.replace('\u{a0}', " ").replace('\u{200d}', ""));
    let distinct: BTreeSet<String> = visible.map(|cell| cell.trim().to_owned()).collect();
    assert_eq!(distinct.len(), keys.len(), "{listed}");
    assert!(distinct.contains("a b") && distinct.contains(r#""a\r""#), "{listed}");
}

#[test]
fn release_by_force_of_what_is_no_text_says_what_to_do() {
    let bench = Bench::new("bytes");
    bench.server.admin().cmd(&[
        "EVAL",
        "redis.call('SET', KEYS[1], '\\255\\254')",
        "1",
        &bench.key,
    ]);
    output(bench.program(&["release", "--force", "--yes", &bench.key])).code(70).stderr_has("DEL");
    assert!(bench.server.admin().exists(&bench.key));
}

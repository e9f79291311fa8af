//! What `--json` prints is what the guide promises: no field more, no field less.

use crate::support::{
    CommandOutput, Logged, SHORT_LEASE, call, client, held, program_at, ran_once, told, until,
};
use redismutex_testkit::Server;
use serde_json::Value;

#[test]
fn json_has_the_fields_that_the_guide_promises() {
    let server = Server::start();
    ran_once(&server, "build", "web-1:7 report", 3);
    let lock = held(&server, "build", "first");
    std::thread::scope(|scope| {
        scope.spawn(|| drop(client(&server, "second").acquire("build").unwrap()));
        let url = server.url();
        until("it waits", || call(&url, &["inspect", "build"]).stdout.contains("second"));
        let calls: [(&[&str], &[&str]); 3] = [
            (&["ls", "--json"], &["listed", "ran"]),
            (&["inspect", "build", "--json"], &["inspected"]),
            (&["doctor", "--json"], &["checked"]),
        ];
        for (args, events) in calls {
            assert_eq!(told(&call(&url, args).stdout), events, "{args:?}");
        }
        lock.release().unwrap();
    });
}

#[test]
fn json_of_a_run_has_the_fields_that_the_guide_promises() {
    let server = Server::start();
    let url = server.url();
    server.admin().cmd(&["LPUSH", "list", "x"]);
    ran_once(&server, "busy", "web-1:7 report", 3);
    let lock = held(&server, "busy", "first");
    let mut waiter = Logged::start(program_at(&url, &["run", "--json", "busy", "true"]));
    let lose =
        format!("{} release --force --yes k; exec sleep 600", env!("CARGO_BIN_EXE_redismutex"));
    let runs: [(&[&str], &[&str]); 5] = [
        (&["run", "free", "true"], &["acquired", "exited", "released", "done"]),
        (&["run", "-n", "busy", "true"], &["busy", "done"]),
        (
            &["run", "--expiry", SHORT_LEASE, "k", "-c", &lose],
            &["acquired", "lost", "exited", "done"],
        ),
        (&["run", "list", "true"], &["failed", "done"]),
        (&["once", "--every", "3285d", "busy", "true"], &["had_turn", "done"]),
    ];
    for (args, events) in runs {
        let args = [&args[..1], &["--json"], &args[1..]].concat();
        assert_eq!(told(&call(&url, &args).stderr), events, "{args:?}");
    }
    waiter.says("\"event\":\"waiting\"");
    lock.release().unwrap();
    assert_eq!(told(&waiter.end().stderr), ["waiting", "acquired", "exited", "released", "done"]);
}

#[test]
fn json_of_a_run_tells_exact_keys_and_harmless_labels() {
    use std::os::unix::ffi::OsStrExt as _;
    let server = Server::start();
    let mut command = program_at(&server.url(), &["run", "--json"]);
    command.arg(std::ffi::OsStr::from_bytes(b"caf\xe9")).arg("true");
    let said: CommandOutput = command.output().unwrap().into();
    let acquired: Value = serde_json::from_str(said.stderr.lines().next().unwrap()).unwrap();
    assert_eq!(acquired["key_base64"], "Y2Fm6Q==", "{said:?}");
    // An escape that clears the screen.
    let label = "web\u{9b}2J";
    ran_once(&server, "turn", label, 3);
    let output = call(&server.url(), &["once", "--json", "--every", "3285d", "turn", "true"]);
    let had_turn: Value = serde_json::from_str(output.stderr.lines().next().unwrap()).unwrap();
    assert_eq!(had_turn["last_run"]["label"], label);
    assert!(!output.stderr.contains('\u{9b}'), "{output:?}");
}

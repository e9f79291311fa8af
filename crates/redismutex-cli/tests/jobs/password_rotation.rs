//! A password that is changed: first on the server, a little later in the file.

#![cfg(target_os = "linux")]

use crate::support::{Bench, Logged, await_renewal, becomes_true, output, patience, script, start};
use std::time::Duration;

const OLD: &str = "old";
const NEW: &str = "new";

struct Change {
    bench: Bench,
    admin: redismutex_testkit::Admin,
}

impl Change {
    /// A server with the old password, which stands in the file, too.
    fn begin(name: &str) -> Self {
        let bench = Bench::new(name);
        let admin = bench.server.admin();
        admin.cmd(&["CONFIG", "SET", "requirepass", OLD]);
        std::fs::write(bench.file("password"), OLD).unwrap();
        Self { bench, admin }
    }

    fn on_the_server(&self) {
        self.admin.cmd(&["CONFIG", "SET", "requirepass", NEW]);
        for kind in ["normal", "pubsub"] {
            self.admin.cmd(&["CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes"]);
        }
    }

    fn in_the_file(&self) {
        std::fs::write(self.bench.file("password"), NEW).unwrap();
    }

    /// A run that has said that it waits.
    fn waiter(&self) -> Logged {
        let file = self.bench.file("password");
        let options = ["-w", patience(), "--password-file", file.to_str().unwrap()];
        let waiter = Logged::start(self.bench.run(&options, &["echo", "mine"]));
        waiter.says("waiting for");
        waiter
    }
}

#[test]
fn wait_covers_a_password_that_changes_before_it() {
    let change = Change::begin("before");
    change.on_the_server();
    let mut waiter = change.waiter();
    change.in_the_file();
    waiter.end().code(0).stdout_is("mine\n");
}

#[test]
fn wait_covers_a_password_that_changes_meanwhile() {
    let change = Change::begin("meanwhile");
    let key = &change.bench.key;
    change.admin.cmd(&["SET", key, "other", "PX", "600000"]);
    let mut waiter = change.waiter();
    change.on_the_server();
    assert!(becomes_true(|| change.admin.info("errorstats", "errorstat_WRONGPASS").is_some()));
    // It must not give up.
    std::thread::sleep(Duration::from_secs(2));
    change.in_the_file();
    change.admin.cmd(&["DEL", key]);
    waiter.end().code(0).stdout_is("mine\n");
}

#[test]
fn password_from_a_pipe_outlasts_a_connection() {
    let Change { bench, admin } = Change::begin("pipe");
    let text = "redismutex run --expiry $SHORT_LEASE --password-file <(echo old) $K -c \"$PAUSE\"";
    let mut run = start(script(&bench, "bash", text));
    assert!(becomes_true(|| bench.file("up").exists()));
    admin.cmd(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
    await_renewal(&admin, &bench.key);
    std::fs::write(bench.file("go"), "").unwrap();
    run.end().code(0);
}

#[test]
fn password_that_a_named_pipe_tells_once_serves_all_connections() {
    let Change { bench, admin } = Change::begin("fifo");
    let text = "mkfifo $D/fifo; (echo old > $D/fifo) & \
                redismutex run --expiry $SHORT_LEASE --password-file $D/fifo $K -c \"$PAUSE\"";
    let mut run = start(script(&bench, "bash", text));
    assert!(becomes_true(|| bench.file("up").exists()));
    await_renewal(&admin, &bench.key);
    std::fs::write(bench.file("go"), "").unwrap();
    run.end().code(0);
}

#[test]
fn hold_reads_a_password_from_a_pipe() {
    let Change { bench, .. } = Change::begin("held");
    let text = "eval \"$(redismutex hold --password-file <(echo old) $K)\" && echo held";
    let said = output(script(&bench, "bash", text));
    said.code(0).stdout_is("held\n");
}

#[test]
fn wrong_password_ends_a_run_that_sets_no_limit() {
    let change = Change::begin("wrong");
    let file = change.bench.file("password");
    std::fs::write(&file, "wrong").unwrap();
    let options = ["--password-file", file.to_str().unwrap()];
    start(change.bench.run(&options, &["true"])).end().code(70);
}

#[test]
fn repeat_outlasts_a_password_that_changes_between_two_runs() {
    let change = Change::begin("between");
    let Change { bench, .. } = &change;
    let file = bench.file("password");
    let words = ["once", "--repeat", "--every", "2s", "--json", "--password-file"];
    let mut command = bench.program(&words);
    let script = format!("echo > {}", bench.file("ran").display());
    command.arg(&file).args([&bench.key, "-c", &script]);
    let mut repeat = Logged::start(command);
    repeat.says(r#""done""#);
    change.on_the_server();
    repeat.says("WRONGPASS");
    std::fs::remove_file(bench.file("ran")).unwrap();
    change.in_the_file();
    assert!(becomes_true(|| bench.file("ran").exists()));
    repeat.terminate();
}

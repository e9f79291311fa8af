//! The output of `run` and `ls` for a lock on which waits time out.

use crate::support::{behind_plain_key, call, client, held, until, url_of};
use redismutex_testkit::{Server, patient};
use std::thread;
use std::time::Duration;

const BUSY: &str = "redismutex: could not acquire lock \"k\", so the command did not run: \
                    it is busy: held by";

#[test]
fn run_tells_a_long_queue_from_a_long_hold() {
    let server = Server::start();
    let (url, mutex) = (server.url(), client(&server, "worker"));
    let first = held(&server, "k", "hung");
    let said = call(&url, &["run", "-w", "0.5", "k", "true"]).stderr;
    assert!(said.contains(&format!("{BUSY} hung. ")) && said.contains("whole wait"), "{said}");
    let said = call(&url, &["run", "-n", "k", "true"]).stderr;
    assert!(said.starts_with(&format!("{BUSY} hung. The lock expires in ")), "{said}");
    thread::scope(|scope| {
        for _ in 0..11 {
            scope.spawn(|| {
                let _guard = mutex.acquire("k").unwrap();
                thread::sleep(Duration::from_millis(300));
            });
        }
        until("all wait", || mutex.inspect("k").unwrap().waiting == 11);
        let run = scope.spawn(|| call(&url, &["run", "-w", "2", "k", "true"]));
        until("run waits", || mutex.inspect("k").unwrap().waiting == 12);
        first.release().unwrap();
        let said = run.join().unwrap().stderr;
        assert!(said.contains("changed hands") && said.contains("more waiting"), "{said}");
    });
}

#[test]
fn run_says_if_a_plain_key_has_no_expiry() {
    let server = Server::start();
    let run = || call(&server.url(), &["run", "-w", "0.2", "k", "true"]).stderr;
    server.admin().cmd(&["SET", "k", "token"]);
    assert_eq!(run(), format!("{BUSY} another program. It has no expiry\n"));
    server.admin().cmd(&["EXPIRE", "k", "600"]);
    let said = run();
    assert!(said.starts_with(&format!("{BUSY} another program. The lock expires in ")), "{said}");
}

#[test]
fn ls_shows_a_plain_key_on_which_a_client_waits() {
    let server = Server::start();
    let url = server.url();
    server.admin().cmd(&["SET", "unwanted", "token"]);
    for key in ["legacy", "{eu}legacy"] {
        behind_plain_key(&server, key, || {
            let output = call(&url, &["ls"]);
            let rows: Vec<_> = output.stdout.lines().skip(1).collect();
            assert!(matches!(rows[..], [row] if row.starts_with(key)), "{output:?}");
            assert!(rows[0].contains("forever") && output.stderr.contains("pattern"), "{output:?}");
            let output = call(&url, &["ls", "--json"]);
            assert!(output.stdout.contains(key) && output.stderr.is_empty(), "{output:?}");
        });
    }
}

#[test]
fn an_empty_list_names_the_database_and_no_password() {
    let server = Server::start();
    let _lock = held(&server, "build", "me");
    let address = format!("{}/3", server.address());
    url_of(&server, "viewer", &["~*", "&*", "+@all"]);
    let url = patient(format!("redis://viewer:pw@{address}"));
    for (args, has_hint) in [(&["ls"][..], true), (&["ls", "b*"], false)] {
        let output = call(&url, args);
        assert_eq!((output.code, output.stdout.lines().count()), (0, 1), "{output:?}");
        assert!(output.stderr.contains(&address) && !output.stderr.contains("pw"), "{output:?}");
        assert_eq!(output.stderr.contains("pattern"), has_hint, "{output:?}");
    }
    let output = call(&url, &["ls", "--json"]);
    assert_eq!((&*output.stdout, &*output.stderr), ("", ""));
}

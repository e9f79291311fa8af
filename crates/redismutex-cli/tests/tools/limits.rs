//! Limits of size and length: on what users pass in, and on what a broken server sends.

use crate::support::{CommandOutput, call, client, held, program_at, until};
use redismutex_core::DEFAULT_REPLY_TIMEOUT;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Proxy, Server};
use std::io::{BufRead, BufReader, Write as _};
use std::net::TcpListener;
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

/// How many SCANs all mocks have answered.
static SCANS: AtomicU64 = AtomicU64::new(0);

/// The URL of a mock server that answers the `n`th SCAN of a connection with `scan(n)`.
fn mock(scan: fn(u64) -> String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || {
                let (mut requests, mut scans) = (BufReader::new(&stream), 0);
                while let Some(name) = command_name(&mut requests) {
                    scans += u64::from(name == "SCAN");
                    let reply = match &*name {
                        "SCAN" => {
                            SCANS.fetch_add(1, Ordering::Relaxed);
                            scan(scans)
                        }
                        "DBSIZE" => ":1000\r\n".into(),
                        "PING" => "+PONG\r\n".into(),
                        _ => format!("-ERR unknown command '{name}'\r\n"),
                    };
                    let _ = (&stream).write_all(reply.as_bytes());
                }
            });
        }
    });
    url
}

/// Reads one request.
fn command_name(input: &mut impl BufRead) -> Option<String> {
    fn length(input: &mut impl BufRead) -> Option<usize> {
        input.lines().next()?.ok()?.get(1..)?.parse().ok()
    }
    let mut name = None;
    for _ in 0..length(input)? {
        let mut word = vec![0; length(input)? + 2];
        input.read_exact(&mut word).ok()?;
        name.get_or_insert_with(|| String::from_utf8_lossy(&word).trim().to_owned());
    }
    name
}

fn empty_page(cursor: u64) -> String {
    format!("*2\r\n${}\r\n{cursor}\r\n*0\r\n", cursor.to_string().len())
}

#[test]
fn endless_or_malformed_scan_is_refused() {
    let cases = [
        (mock(|_| "+OK\r\n".into()), "unexpected reply to SCAN"),
        (mock(|n| empty_page(1 + n % 3)), "repeats a cursor"),
        (mock(empty_page), "10010 steps"),
    ];
    for (url, cause) in cases {
        let mut ls = program_at(&url, &["ls"]).stderr(Stdio::piped()).spawn().unwrap();
        // 10 000 round trips can take long on a busy machine, so wait for each step instead.
        while ls.try_wait().unwrap().is_none() {
            let before = SCANS.load(Ordering::Relaxed);
            assert!(before < 40_000, "ls does not end");
            until("ls goes on", || {
                SCANS.load(Ordering::Relaxed) > before || ls.try_wait().unwrap().is_some()
            });
        }
        let output = CommandOutput::from(ls.wait_with_output().unwrap());
        assert!(output.code == 70 && output.stderr.contains(cause), "{cause}: {output:?}");
    }
}

#[test]
fn error_of_a_server_is_escaped_and_cut_in_every_subcommand() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let error = format!("ERR \x1b]0;title\x07\x1b[2J\u{9b}{}", "x".repeat(20_000)).leak();
    let names = ["EVAL", "EVALSHA", "SCAN", "SET", "GET", "CONFIG"].map(Matcher::command);
    let refused = names.into_iter().reduce(Matcher::or).unwrap();
    proxy.rule(Rule::when(refused).then(Action::Refuse(error)));
    let calls: [&[&str]; 8] = [
        &["ls"],
        &["inspect", "k"],
        &["wait", "-w", "1", "k"],
        &["release", "--force", "--yes", "k"],
        &["doctor"],
        &["run", "-n", "k", "true"],
        &["once", "-n", "--every", "1h", "k", "true"],
        &["hold", "--pid", &std::process::id().to_string(), "-n", "k"],
    ];
    for args in calls {
        let output = call(&proxy.url(), args);
        let said = output.stdout + &output.stderr;
        assert!(said.contains(r"\u{1b}[2J"), "{args:?}: {said:.300?}");
        for line in said.lines() {
            assert!(line.len() < 2200 && !line.contains(char::is_control), "{args:?}: {line:?}");
        }
    }
}

#[test]
fn key_and_label_beyond_their_limits_are_refused() {
    let server = Server::start();
    let with_label =
        |bytes| call(&server.url(), &["run", "--label", &"l".repeat(bytes), "k", "true"]);
    assert_eq!(with_label(1024).code, 0);
    let output = with_label(1025);
    assert!(
        output.code == 2 && output.stderr.contains("1025 bytes long, more than 1024"),
        "{output:?}"
    );

    let longest = "k".repeat(512 * 1024);
    let _lock = held(&server, &longest, "me");
    let mutex = client(&server, "other").with_block_time(std::time::Duration::ZERO);
    let busy = mutex.acquire(&longest).unwrap_err().to_string();
    assert!(busy.len() < 1000 && busy.contains("524288 bytes"), "{busy:.1000}");
    let error = mutex.acquire(longest + "k").unwrap_err().to_string();
    assert!(error.len() < 200 && error.contains("more than 524288"), "{error:.200}");
}

/// The tools read a pause on their second connection, which is the one for renewals in a holder.
#[test]
fn reply_timeout_covers_the_handshake_of_each_connection_of_a_tool() {
    let server = Server::start();
    let outlasts_a_stall = |tool| {
        let proxy = Proxy::start(server.address());
        let stall = Action::DelayReply(DEFAULT_REPLY_TIMEOUT + Duration::from_millis(500));
        proxy.rule(Rule::when(Matcher::command("HELLO")).then(stall));
        let output = call(&proxy.url(), &[tool]);
        assert!(output.code == 0 && !output.stdout.contains("handshake"), "{tool}: {output:?}");
    };
    thread::scope(|scope| {
        scope.spawn(|| outlasts_a_stall("pause"));
        scope.spawn(|| outlasts_a_stall("doctor"));
    });
}

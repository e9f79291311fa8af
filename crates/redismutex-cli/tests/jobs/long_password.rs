//! A password above 16 KiB, at which a server closes the connection.

use crate::support::{Bench, CommandOutput, call};
use redismutex::blocking::RedisMutex;
use redismutex::unstable::allows_running;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Proxy, Server, patient};

const LIMIT: usize = 16 * 1024;
const TOO_LONG: &str = "longer than 16 KiB";

fn run(url: &str, length: usize, options: &[&str]) -> CommandOutput {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "x".repeat(length)).unwrap();
    let login = ["run", "--password-file", file.path().to_str().unwrap()];
    call(&patient(url), &[&login, options, &["key", "echo", "ran"]].concat())
}

fn optional(url: &str, length: usize) -> CommandOutput {
    run(url, length, &["--on-unavailable", "run"])
}

fn close_at_logins(proxy: &Proxy) {
    let logins = Matcher::test(|args| args.iter().any(|it| it == b"AUTH"));
    proxy.rule(Rule::when(logins).then(Action::CloseBefore));
}

/// An optional job takes a server that stalls for one that is down.
mod timed {
    use super::*;

    #[test]
    fn optional_job_does_not_run() {
        let bench = Bench::new("long");
        bench.server.admin().config_set("requirepass", "secret");
        optional(&bench.server.url(), 20_000).code(70).stdout_is("").stderr_has(TOO_LONG);
    }
}

#[test]
fn it_is_a_wrong_login_at_a_server_a_seed_and_a_sentinel() {
    let server = Server::start();
    server.admin().config_set("requirepass", "secret");
    let address = server.address();
    run(&server.url(), LIMIT + 1, &[]).code(70).stderr_has(TOO_LONG);
    run(&format!("redis+cluster://{address}"), 60_000, &[]).code(70).stderr_has(TOO_LONG);
    let url = format!("redis+sentinel://{address}/s?sentinel_password={}", "x".repeat(20_000));
    run(&url, 1, &[]).code(70).stderr_has(TOO_LONG);
}

#[test]
fn close_is_an_outage_if_the_password_is_short_or_nothing_answers() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    close_at_logins(&proxy);
    optional(&proxy.url(), LIMIT).code(0).stdout_is("ran\n");
    for action in [Action::CloseBefore, Action::Refuse("ERR Connection refused")] {
        proxy.clear_rules();
        close_at_logins(&proxy);
        proxy.rule(Rule::when(Matcher::command("PING")).then(action));
        optional(&proxy.url(), 20_000).code(0).stdout_is("ran\n");
    }
}

#[test]
fn close_is_an_outage_if_the_password_has_worked() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let builder = RedisMutex::builder(proxy.url());
    let mutex = builder.credentials(|| Ok((None, Some("x".repeat(20_000))))).connect().unwrap();
    close_at_logins(&proxy);
    proxy.close_all();
    // The first call may only find the old connection closed.
    for _ in 0..2 {
        let error = mutex.inspect("key").unwrap_err();
        assert!(allows_running(&error), "{error}");
    }
}

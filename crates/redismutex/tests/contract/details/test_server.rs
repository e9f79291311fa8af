//! `TestServer`: private, and gone after its test, however that ends.

use super::connect;
use redismutex::TestServer;
use redismutex_testkit::{Admin, PATIENCE, child, eventually};
use std::path::{Path, PathBuf};

fn start() -> TestServer {
    let program = redismutex_testkit::server::available().remove(0).1;
    TestServer::start_program(&program).unwrap()
}

fn directory(url: &str) -> PathBuf {
    Path::new(url.strip_prefix("redis+unix://").unwrap()).parent().unwrap().to_owned()
}

fn is_alive(pid: i32) -> bool {
    std::process::Command::new("/bin/sh")
        .args(["-c", &format!("kill -0 {pid} 2>/dev/null")])
        .status()
        .is_ok_and(|status| status.success())
}

#[test]
fn servers_share_no_keys_and_leave_nothing_when_dropped() {
    let (one, other) = (start(), start());
    let _guard = connect(one.url()).acquire("k").unwrap();
    assert!(connect(other.url()).try_acquire("k").unwrap().is_some());
    let mut redis_rs = redis::Client::open(one.url()).unwrap();
    assert_eq!(redis::cmd("EXISTS").arg("k").query(&mut redis_rs), Ok(1));

    let directory = directory(other.url());
    let pid = pid_of(other.url());
    drop(other);
    assert!(!directory.exists() && !is_alive(pid));
    assert!(connect(one.url()).holder("k").unwrap().is_some());
}

#[test]
fn server_ends_when_its_test_is_killed() {
    const NAME: &str = "details::test_server::server_ends_when_its_test_is_killed";
    if child::role().is_some() {
        let server = start();
        child::say(server.url());
        child::say("started");
        std::thread::sleep(PATIENCE * 2);
        return;
    }
    let test = child::spawn(NAME, "test", &[]);
    assert!(test.heard("started", PATIENCE));
    let url = test.said().remove(0);
    let pid = pid_of(&url);
    assert!(is_alive(pid));
    test.kill9();
    eventually(|| !directory(&url).exists() && !is_alive(pid));
}

#[test]
fn error_has_the_output_of_a_server_that_does_not_start() {
    let error = TestServer::start_program(Path::new("/bin/ls")).unwrap_err().to_string();
    let output = error.strip_prefix("/bin/ls does not start: ").unwrap();
    assert!(output.contains("option"), "{error}");
}

fn pid_of(url: &str) -> i32 {
    let admin = Admin::connect_unix(url.strip_prefix("redis+unix://").unwrap()).unwrap();
    admin.info("server", "process_id").unwrap().parse().unwrap()
}

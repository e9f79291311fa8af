//! Jobs at a server that has just started.

#![cfg(target_os = "linux")]

use crate::support::{
    CommandOutput, ENDLESS, Logged, call, output, patience, program_at, start, until,
};
use redismutex_testkit::Server;
use std::time::Duration;

const JUST_STARTED: &str = "the server has just started";

/// With this URL, the server stays young for longer than any wait of a test.
fn always_pausing(server: &Server) -> String {
    format!("{}&longest_lease={ENDLESS}&after_restart=always_pause", server.url())
}

#[test]
fn waits_end_in_time_at_a_young_server() {
    let server = Server::start();
    for wait in [&["-n"][..], &["-w", "2"]] {
        let words = [&["run"], wait, &["job", "echo", "ran"]].concat();
        let said = output(program_at(&always_pausing(&server), &words)).code(69).stdout_is("");
        let said = said.stderr_has(JUST_STARTED).stderr_has("paused for");
        assert!(!said.stderr.contains("free") && !said.stderr.contains("--end"), "{said:?}");
    }
    assert_eq!(server.admin().keys_matching("*"), [""; 0]);
}

#[test]
fn job_runs_once_the_server_is_older_than_longest_lease() {
    let server = Server::start();
    let url = format!("{}&longest_lease=6&after_restart=always_pause", server.url());
    output(program_at(&url, &["run", "-w", patience(), "job", "true"])).code(0);
    let uptime = server.admin().info("server", "uptime_in_seconds").unwrap();
    assert!(uptime.parse::<u32>().unwrap() >= 6, "{uptime}");
}

#[test]
fn status_line_names_the_young_server_until_an_operator_ends_the_wait() {
    let server = Server::start();
    let url = always_pausing(&server);
    let mut run = Logged::start(program_at(&url, &["run", "job", "echo", "ran"]));
    run.says("waiting for lock \"job\": new locks are paused for");
    run.says(": the server has just started, and the URL has after_restart=always_pause");
    call(&url, &["pause", "--end", "--yes"]).code(0);
    run.end().code(0).stdout_is("ran\n");
}

#[test]
fn optional_job_is_not_repeated_within_its_min_hold_after_a_clean_restart() {
    let server = Server::builder().persist(true).start();
    let job = |url: &str, key| {
        let options = ["run", "-n", "-E", "75", "--on-unavailable", "run", "--min-hold", ENDLESS];
        call(url, &[&options[..], &[key, "echo", "ran"]].concat())
    };
    job(&server.url(), "job").code(0).stdout_is("ran\n");
    server.restart();
    let url = always_pausing(&server);
    job(&url, "job").code(75).stdout_is("");
    // It was the wait for a young server that answered, and no recorded pause.
    job(&url, "other").code(0).stdout_is("ran\n").stderr_has(JUST_STARTED);
}

/// A client is excused only if it has found the server down for less than a second. A busy machine
/// can miss that window on either side, so these tests repeat a try that proves nothing.
mod timed {
    use super::*;

    const FIRST_START: &str = "cannot tell a first start from a restart";

    /// As `redis-server & redismutex run -w WAIT KEY echo ran`.
    fn start_together(query: &str, wait: &str) -> CommandOutput {
        let server = Server::start();
        server.kill9();
        let url = server.url() + query;
        let mut run = start(program_at(&url, &["run", "-w", wait, "job", "echo", "ran"]));
        std::thread::sleep(Duration::from_millis(200));
        server.restart_empty();
        run.end()
    }

    #[test]
    fn job_that_starts_together_with_its_server_runs() {
        until("a job runs that has found its server down", || {
            let said = start_together("", "6");
            if said.code != 0 {
                said.code(69).stdout_is("");
                return false;
            }
            // Without this, it has never found the server down.
            said.stdout_is("ran\n").stderr.contains("short pause")
        });
    }

    #[test]
    fn longest_lease_excuses_no_outage() {
        until("a job pauses that has found its server down", || {
            let said = start_together("&longest_lease=60", "4");
            if said.code == 0 {
                said.stderr_is("");
                return false;
            }
            said.code(69).stdout_is("").stderr.contains(FIRST_START)
        });
    }
}

//! Jobs at a server that has just started.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, ENDLESS, Logged, call, output, patience, program_at, remote, script, start, young_server,
};
use redismutex_testkit::{Cluster, ManualSentinel, Server};
use std::process::Command;

const VARIABLE: &str = "REDISMUTEX_AFTER_RESTART";
/// A call declares its lease when its wait at a young server begins.
const LEASES: &str = "redismutex:{0}:leases";
const JUST_STARTED: &str = "the server has just started";

/// With this URL, the server stays young for longer than any wait of a test.
fn always_pausing(server: &Server) -> String {
    format!("{}&longest_lease={ENDLESS}&after_restart=always_pause", server.url())
}

/// With this URL, the default wait outlasts any wait of a test.
fn endless_wait(server: &Server) -> String {
    format!("{}&longest_lease={ENDLESS}", remote(&server.url()))
}

fn uptime(server: &Server) -> u32 {
    server.admin().info("server", "uptime_in_seconds").unwrap().parse().unwrap()
}

/// Each command that waits for a lock, with its shortest limits. The words are also the key.
fn each_command(url: &str) -> Vec<Command> {
    let lines = [
        "run -n KEY true",
        "run -w 1 KEY true",
        "run -w 1 --wait-out-pause KEY true",
        "run -n --wait-for-server 1 KEY true",
        "run -n --also other KEY true",
        "run -n --shared KEY true",
        "hold --pid 0 --max-hold 10 -n KEY",
        "once --every 1h -n KEY true",
        "lead -w 1 KEY true",
        "wait -w 0 KEY",
        "wait -w 1 KEY",
    ];
    let command = |line: &&str| {
        let words = line.split(' ').map(|word| if word == "KEY" { line } else { word });
        program_at(url, &words.collect::<Vec<_>>())
    };
    lines.iter().map(command).collect()
}

#[test]
fn each_command_explains_the_wait_in_one_line_and_then_works() {
    let server = young_server();
    let commands = each_command(&endless_wait(&server));
    let mut jobs: Vec<_> = commands.into_iter().map(Logged::start).collect();
    jobs.iter().for_each(|job| job.says(JUST_STARTED));
    // Longer than their limits, which must not run.
    std::thread::sleep(std::time::Duration::from_secs(2));
    for job in &mut jobs {
        assert!(job.process.0.try_wait().unwrap().is_none(), "{}", job.said());
        assert_eq!(job.said().lines().count(), 1, "{}", job.said());
        job.says(VARIABLE);
    }
    call(&server.url(), &["pause", "--end", "--yes"]).code(0);
    for mut job in jobs {
        job.end().code(0);
    }
}

#[test]
fn each_command_works_at_a_local_server_after_three_seconds() {
    let server = young_server();
    let url = format!("{}&longest_lease={ENDLESS}", server.url());
    let jobs: Vec<_> = each_command(&url).into_iter().map(start).collect();
    for mut job in jobs {
        job.end().code(0);
        assert!(uptime(&server) >= 3);
    }
}

#[test]
fn try_outlasts_the_wait_with_sentinel_a_cluster_or_a_quorum() {
    let cluster = Cluster::builder().young().start();
    let [primary, voters @ ..] = [(); 4].map(|()| young_server());
    let sentinel = ManualSentinel::start(primary.address());
    let quorum = voters.each_ref().map(Server::url).join(" ");
    let urls = [cluster.url(), sentinel.url(), quorum];
    let lines = [&["run", "-n", "job", "true"], &["wait", "-w", "0", "other"]];
    for mut job in urls.map(|url| lines.map(|it| start(program_at(&url, it)))).into_iter().flatten()
    {
        job.end().code(0);
    }
    assert!(uptime(&primary) >= 3);
}

#[test]
fn job_at_a_server_on_another_host_waits_for_its_lease() {
    let server = young_server();
    let words = ["run", "-n", "--expiry", "5", "job", "true"];
    output(program_at(&remote(&server.url()), &words)).code(0);
    assert!(uptime(&server) >= 6);
}

#[test]
fn long_wait_at_a_server_with_data_counts_only_against_a_timeout() {
    let server = Server::restarted();
    let url = endless_wait(&server);
    let job = |line: &str| Logged::start(program_at(&url, &line.split(' ').collect::<Vec<_>>()));
    let waiting = ["run -n a true", "run -w 1 --wait-out-pause b true", "wait -w 0 c"].map(job);
    for mut limited in ["run -w 1 d true", "wait -w 1 e"].map(job) {
        limited.end().code(69);
        limited.says(JUST_STARTED);
    }
    for mut job in waiting {
        job.says(JUST_STARTED);
        job.terminate().code(143);
    }
}

#[test]
fn signal_ends_the_wait_of_each_command() {
    let server = young_server();
    let commands = each_command(&endless_wait(&server));
    for mut job in commands.into_iter().map(Logged::start).collect::<Vec<_>>() {
        job.says(JUST_STARTED);
        job.terminate().code(143);
    }
    assert_eq!(server.admin().keys_matching("*"), [LEASES]);
}

#[test]
fn script_goes_on_with_its_lock_after_the_wait() {
    let bench = Bench { server: young_server(), ..Bench::new("hold") };
    let text = r#"eval "$(redismutex hold -n $K)" || exit; redismutex run -q -n $K true"#;
    output(script(&bench, "sh", text)).code(1);
}

#[test]
fn held_lock_is_busy_without_a_wait() {
    let server = young_server();
    server.admin().cmd(&["SET", "job", "other"]);
    for words in [["run", "-n", "job", "true"], ["wait", "-w", "0", "job"]] {
        output(program_at(&endless_wait(&server), &words)).code(1);
    }
}

#[test]
fn optional_job_takes_its_lock_without_a_wait() {
    let server = young_server();
    let words = ["run", "--on-unavailable", "run", "--min-hold", ENDLESS, "job", "true"];
    output(program_at(&endless_wait(&server), &words)).code(0).stderr_is("");
    assert!(server.admin().exists("job"));
}

#[test]
fn variable_shortens_the_wait_on_any_host_unless_the_url_decides() {
    let server = young_server();
    let with_variable = |mut command: Command| {
        command.env(VARIABLE, "local");
        Logged::start(command)
    };
    let url = endless_wait(&server);
    let words = ["run", "-n", "job", "true"];
    let mut decided = with_variable(program_at(&format!("{url}&after_restart=pause"), &words));
    for mut job in each_command(&url).into_iter().map(with_variable).collect::<Vec<_>>() {
        job.end().code(0);
    }
    decided.says(JUST_STARTED);
    decided.terminate().code(143);
}

#[test]
fn wrong_value_of_the_variable_is_a_usage_error() {
    let server = Server::start();
    let tools = ["ls", "pause", "doctor"].map(|tool| program_at(&server.url(), &[tool]));
    for mut command in each_command(&server.url()).into_iter().chain(tools) {
        command.env(VARIABLE, "grant_at_once");
        output(command).code(2).stderr_has(&format!("redismutex: {VARIABLE} has to be local or"));
    }
}

#[test]
fn waits_end_in_time_with_always_pause() {
    let server = young_server();
    for wait in [&["-n"][..], &["-w", "2"]] {
        let words = [&["run"], wait, &["job", "echo", "ran"]].concat();
        let said = output(program_at(&always_pausing(&server), &words)).code(69).stdout_is("");
        let said = said.stderr_has(JUST_STARTED).stderr_has("paused for");
        assert!(!said.stderr.contains("free") && !said.stderr.contains("--end"), "{said:?}");
    }
    assert_eq!(server.admin().keys_matching("*"), [LEASES]);
}

#[test]
fn job_runs_once_the_server_is_older_than_longest_lease() {
    let server = young_server();
    let url = format!("{}&longest_lease=6&after_restart=always_pause", server.url());
    output(program_at(&url, &["run", "-w", patience(), "job", "true"])).code(0);
    let uptime = server.admin().info("server", "uptime_in_seconds").unwrap();
    assert!(uptime.parse::<u32>().unwrap() >= 6, "{uptime}");
}

#[test]
fn status_line_names_the_young_server_until_an_operator_ends_the_wait() {
    let server = young_server();
    let url = always_pausing(&server);
    let mut run = Logged::start(program_at(&url, &["run", "job", "echo", "ran"]));
    run.says("waiting for lock \"job\": new locks are paused for");
    run.says(JUST_STARTED);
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

/// As `redis-server & redismutex run -w WAIT KEY echo ran`.
#[test]
fn job_that_starts_together_with_its_server_runs() {
    let server = young_server();
    server.kill9();
    let words = ["run", "--wait-for-server", patience(), "--expiry=5", "-n", "job", "echo", "ran"];
    let mut run = Logged::start(program_at(&server.url(), &words));
    run.says("waiting for");
    server.restart_empty();
    run.end().code(0).stdout_is("ran\n");
    assert!(uptime(&server) >= 5, "the outage may have been a restart");
}

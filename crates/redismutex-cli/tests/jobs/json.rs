//! The events that `run` reports with `--json`, `--status-fd` and `--verbose`.

#![cfg(target_os = "linux")]

use crate::support::{Bench, CommandOutput, binary, output, read};

fn events(text: &str) -> Vec<String> {
    let name = |line: &str| {
        let (_, rest) =
            line.split_once("\"event\":\"").unwrap_or_else(|| panic!("no event in {line}"));
        rest.split('"').next().unwrap().to_owned()
    };
    text.lines().map(name).collect()
}

#[test]
fn json_tells_the_whole_run_on_standard_error() {
    let bench = Bench::new("json");
    let said = output(bench.run(&["--json"], &["sh", "-c", "echo out; exit 3"]))
        .code(3)
        .stdout_is("out\n");
    assert_eq!(events(&said.stderr), ["acquired", "exited", "released", "done"]);
    assert!(said.stderr.contains("\"exit_code\":3") && said.stderr.contains("\"fence\":"));
}

#[test]
fn json_tells_that_it_was_busy() {
    let bench = Bench::new("json-busy");
    let _held = bench.hold(&["--label", "someone"]);
    let said = output(bench.run(&["--json", "-n"], &["true"])).code(1);
    assert_eq!(events(&said.stderr), ["busy", "done"]);
    assert!(said.stderr.contains("someone"));
}

#[test]
fn the_owner_token_is_in_no_report() {
    let bench = Bench::new("token");
    let script = "printf %s \"$REDISMUTEX_VALUE\"";
    let said: CommandOutput = output(bench.run(&["--json"], &["sh", "-c", script])).code(0);
    assert!(!said.stdout.is_empty() && !said.stderr.contains(&said.stdout), "{said:?}");
}

#[test]
fn a_status_descriptor_is_apart_from_what_the_command_says() {
    let bench = Bench::new("fd");
    let file = bench.file("status");
    let bin = binary().display();
    let script = format!(
        "{bin} run --status-fd 3 {} -- sh -c 'echo out; echo err >&2; exit 4' 3> {}",
        bench.key,
        file.display()
    );
    let mut command = std::process::Command::new("sh");
    command.args(["-c", &script]).env("REDISMUTEX_URL", bench.server.url());
    output(command).code(4).stdout_is("out\n").stderr_is("err\n");
    assert_eq!(events(&read(&file)), ["acquired", "exited", "released", "done"]);
}

#[test]
fn a_status_descriptor_that_is_not_open_is_wrong_usage() {
    let bench = Bench::new("closed");
    output(bench.run(&["--status-fd", "77"], &["true"])).code(2);
    assert!(!bench.server.admin().exists(&bench.key));
}

#[test]
fn a_status_descriptor_may_be_a_socket() {
    let bench = Bench::new("socket");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let script = format!(
        "exec 3<>/dev/tcp/127.0.0.1/{}; {} run --status-fd 3 {} true",
        listener.local_addr().unwrap().port(),
        binary().display(),
        bench.key
    );
    let mut command = std::process::Command::new("bash");
    command.args(["-c", &script]).env("REDISMUTEX_URL", bench.server.bare_url());
    let reader = std::thread::spawn(move || {
        let mut text = String::new();
        std::io::Read::read_to_string(&mut listener.accept().unwrap().0, &mut text).unwrap();
        text
    });
    output(command).code(0);
    assert_eq!(events(&reader.join().unwrap()), ["acquired", "exited", "released", "done"]);
}

#[test]
fn a_status_pipe_that_nobody_reads_holds_nothing_up() {
    let bench = Bench::new("fifo");
    let bin = binary().display();
    let script = format!(
        "mkfifo {0}; sleep 600 < {0} & exec 3> {0}; kill $!; wait; {bin} run --status-fd 3 {1} echo ran",
        bench.file("fifo").display(),
        bench.key
    );
    let mut command = std::process::Command::new("bash");
    command.args(["-c", &script]).env("REDISMUTEX_URL", bench.server.url());
    output(command).code(0).stdout_is("ran\n");
}

#[test]
fn verbose_tells_of_the_lock_and_of_the_end() {
    let bench = Bench::new("verbose");
    let said = output(bench.run(&["-v", "--min-hold", "1m"], &["sh", "-c", "exit 3"])).code(3);
    let said =
        said.stderr_has(&format!("acquired lock {:?} after", bench.key)).stderr_has("code 3");
    said.stderr_has("free after");
    let said = output(bench.program(&["run", "--verbose", "other", "true"])).code(0);
    said.stderr_has("fence").stderr_has("released");
}

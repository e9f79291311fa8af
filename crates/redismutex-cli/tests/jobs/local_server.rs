//! The private server of `--local`, and how options and variables choose a server.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, CommandOutput, ENDLESS, Logged, becomes_true, binary, json, level, output,
    path_with_server, program, read, start,
};
use redismutex_testkit::Server;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

#[test]
fn url_option_wins_over_redismutex_url_over_redis_url() {
    let (one, two) = (Server::start(), Server::start());
    let nowhere = "redis://127.0.0.1:1/0";
    let hold = |options: &[&str], ours: &str, common: &str| {
        let words = [&["run", "--min-hold", ENDLESS], options, &["where", "true"]].concat();
        let mut command = program(&words);
        command.env("REDISMUTEX_URL", ours).env("REDIS_URL", common);
        output(command).code(0);
    };
    hold(&[], "", &one.url());
    assert!(one.admin().del("where"));
    hold(&[], &two.url(), &one.url());
    assert!(two.admin().del("where") && !one.admin().exists("where"));
    hold(&["--url", &one.url()], nowhere, nowhere);
    assert!(one.admin().del("where"));
}

#[test]
fn local_wins_over_the_variables() {
    let home = Home::new();
    let other = Server::start();
    let mut command = home.program(&["run", "--local", "--min-hold", ENDLESS, "where", "true"]);
    command.env("REDISMUTEX_URL", other.url()).env("REDIS_URL", other.url());
    let said = output(command).code(0);
    assert_eq!(said.stderr.matches("--local ignores REDISMUTEX_URL").count(), 1, "{said:?}");
    assert!(home.runs() && !other.admin().exists("where"));
    let url = other.url();
    let both = home.program(&["run", "--local", "--url", &url, "where", "true"]);
    output(both).code(2).stderr_has("--url");
}

#[test]
fn without_any_the_three_choices_are_named() {
    output(program(&["run", "k", "true"]))
        .code(2)
        .stderr_has("--url")
        .stderr_has("REDISMUTEX_URL")
        .stderr_has("REDIS_URL")
        .stderr_has("--local");
}

#[test]
fn configured_server_that_fails_is_not_replaced_by_a_local_one() {
    let home = Home::new();
    let mut command = home.program(&["run", "k", "true"]);
    command.env("REDIS_URL", "redis://127.0.0.1:1/0");
    output(command).code(69);
    assert!(!home.runs());
}

/// A private server apart from that of the user; it is stopped at the end.
struct Home(tempfile::TempDir);

impl Home {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn program(&self, args: &[&str]) -> Command {
        let mut command = program(args);
        command.env("REDISMUTEX_LOCAL_DIR", self.dir());
        command
    }

    fn run(&self, script: &str) -> CommandOutput {
        output(self.program(&["run", "--local", "key", "--", "sh", "-c", script]))
    }

    fn runs(&self) -> bool {
        output(self.program(&["local", "status"])).status.success()
    }

    fn dir(&self) -> PathBuf {
        self.0.path().join("redismutex")
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        let _ = self.program(&["local", "stop", "--force"]).output();
    }
}

/// cron mails whatever a job prints.
#[test]
fn first_jobs_wait_for_the_private_server_in_silence() {
    let home = Home::new();
    let waiter = std::thread::scope(|scope| {
        let waiter = scope.spawn(|| output(home.program(&["wait", "--local", "other"])));
        home.run("true").code(0).stderr_is("");
        waiter.join().unwrap()
    });
    waiter.code(0).stderr_is("");
}

#[test]
fn local_lives_in_directories_of_any_name_that_a_socket_fits_in() {
    let home = Home::new();
    let program = |dir: &str, args: &[&str]| {
        let dir = home.0.path().join(dir);
        std::fs::create_dir_all(&dir).unwrap();
        let mut command = home.program(args);
        command.env("REDISMUTEX_LOCAL_DIR", dir.join("redismutex"));
        output(command)
    };
    let (odd, long) = ("an odd %41?b#c", "long".repeat(40));
    let run = ["run", "--local", "key", "--", "sh", "-c", "exit 7"];
    program(odd, &run).code(7);
    program(odd, &["local", "stop"]).code(0);
    program(&long, &run).code(70).stderr_has("REDISMUTEX_LOCAL_DIR");
    let log = home.0.path().join(long).join("redismutex/server.log");
    assert!(!log.exists(), "a server was started that nobody can reach");
}

#[test]
fn local_starts_one_server_for_all_and_excludes() {
    let home = Home::new();
    let log = home.0.path().join("log");
    let script = format!("echo in >> {0}; sleep 0.02; echo out >> {0}", log.display());
    let words = ["run", "--local", "key", "--", "sh", "-c", &script];
    let mut all: Vec<_> = (0..8).map(|_| start(home.program(&words))).collect();
    for one in &mut all {
        one.end().code(0);
    }
    let text = read(&log);
    assert_eq!(text, "in\nout\n".repeat(8), "two were in at once");
    assert_eq!(servers_in(&home), 1);
    let mode = |path: PathBuf| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(home.dir()), 0o700);
}

/// How many server processes live in this directory.
fn servers_in(home: &Home) -> usize {
    let dir = home.dir().canonicalize().unwrap();
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    processes
        .filter(|process| {
            let cwd = std::fs::read_link(process.path().join("cwd")).unwrap_or_default();
            let name = std::fs::read_to_string(process.path().join("comm")).unwrap_or_default();
            cwd == dir && name.contains("server")
        })
        .count()
}

#[test]
fn local_server_neither_evicts_nor_saves_and_can_be_stopped() {
    let home = Home::new();
    assert!(!home.runs());
    let url = output(home.program(&["local", "start"])).code(0).stdout.trim().to_owned();
    assert!(url.contains("unix"), "{url}");
    // The URL is one that our own option takes.
    output(home.program(&["run", "--url", &url, "key", "true"])).code(0);
    // That run has waited for the pause of a new server, in which `doctor` exits with 1.
    let doctor = output(home.program(&["doctor", "--local"])).code(0);
    assert_eq!(level(&doctor, "eviction"), "ok", "{doctor:?}");
    doctor.stdout_has("appendonly is no");
    output(home.program(&["local", "stop"])).code(0);
    assert!(!home.runs());
    assert!(!home.dir().join("dump.rdb").exists(), "it saved its keys");
    // And a second time, after the first has left its socket behind.
    home.run("exit 3").code(3);
}

/// The process of the private server.
fn server_pid(home: &Home) -> i32 {
    let dir = home.dir().canonicalize().unwrap();
    let numbers = std::fs::read_dir("/proc").unwrap().flatten();
    let mut numbers = numbers.filter_map(|it| it.file_name().to_str()?.parse::<i32>().ok());
    let is_it =
        |pid: &i32| std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd == dir);
    numbers.find(is_it).expect("no server runs")
}

#[test]
fn local_is_one_server_whatever_the_environment_says() {
    // Only where it is told by no variable of ours: that of the user who runs the tests.
    let url = |name: &str, value: &str| {
        let mut command = program(&["local", "start"]);
        command.env(name, value);
        output(command).code(0).stdout
    };
    let was_there = output(program(&["local", "status"])).status.success();
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().to_str().unwrap();
    let found =
        [url("XDG_RUNTIME_DIR", dir), url("TMPDIR", dir), url("HOME", dir), url("LANG", "C")];
    if !was_there {
        output(program(&["local", "stop"]));
    }
    assert!(found.iter().all(|url| *url == found[0]), "{found:?}");
}

#[test]
fn local_server_survives_who_started_it() {
    let home = Home::new();
    let words = home.program(&["run", "--local", "key", "sleep", "600"]);
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -S -n 64; exec nice -n 5 setsid \"$@\"", "sh"]);
    command.arg(words.get_program()).args(words.get_args()).env("PATH", path_with_server());
    command.env("REDISMUTEX_LOCAL_DIR", home.dir()).env("REDISMUTEX_SECRET", "hush");
    let run = start(command);
    assert!(becomes_true(|| home.runs()));
    let server = server_pid(&home);
    let stat = read(format!("/proc/{server}/stat").as_ref());
    let words: Vec<_> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
    assert_ne!(words[3], run.pid().to_string(), "it is in the session of who started it");
    if nix::unistd::Uid::effective().is_root() {
        assert_eq!(words[16], "0", "it has the nice level of who started it");
    }
    let limits = read(format!("/proc/{server}/limits").as_ref());
    let files = limits.lines().find(|line| line.starts_with("Max open files")).unwrap();
    assert_ne!(files.split_whitespace().nth(3), Some("64"), "{files}");
    let environment = std::fs::read(format!("/proc/{server}/environ")).unwrap();
    assert!(!String::from_utf8_lossy(&environment).contains("hush"));
    nix::sys::signal::killpg(
        nix::unistd::Pid::from_raw(run.pid()),
        nix::sys::signal::Signal::SIGKILL,
    )
    .unwrap();
    assert!(home.runs());
}

#[test]
fn local_server_has_its_own_cgroup_where_systemd_gives_one() {
    if !nix::unistd::Uid::effective().is_root() {
        return;
    }
    let home = Home::new();
    // Stands for systemd, which no container has: notes what it is asked for, and does it.
    let script = "#!/bin/sh\nasked=$*\nwhile [ \"$1\" != -- ]; do shift; done\nshift\n\
                  \"$@\" && echo \"$asked\" > \"$0.done\"\n";
    let run = home.0.path().join("systemd-run");
    std::fs::write(&run, script).unwrap();
    std::fs::set_permissions(&run, std::fs::Permissions::from_mode(0o755)).unwrap();
    let mut command = home.program(&["run", "--local", "key", "true"]);
    let path = path_with_server();
    command.env("PATH", format!("{}:{path}", home.0.path().display()));
    output(command).code(0);
    assert!(read(&run.with_extension("done")).starts_with("--scope "));
    assert_eq!(servers_in(&home), 1, "another one was started beside it");
}

const SERVICE: &str = "0::/system.slice/report.service";
const LINGER: &str = "loginctl enable-linger";
const SYSTEMD_REFUSES: &str = "exit 1";
const SYSTEMD_AGREES: &str = r#"while [ "$1" != -- ]; do shift; done; shift; exec "$@""#;

/// What `redismutex ARGUMENTS` prints if /proc shows only `cgroups`, and `systemd-run` is this
/// script. `None` unless we are root.
fn messages_in(home: &Home, cgroups: &str, systemd_run: &str, arguments: &str) -> Option<String> {
    if !nix::unistd::Uid::effective().is_root() {
        // The harness hides `eprintln!` in passing tests.
        let _ = std::io::stderr().write_all(b"not root: a test of services is left out\n");
        return None;
    }
    let script = format!(
        r#"mount -t tmpfs none /proc; mkdir /proc/self; echo "$1" > /proc/self/cgroup
        ln -s "$0" /proc/self/exe
        printf '#!/bin/sh\n%s\n' "$2" > systemd-run; chmod +x systemd-run
        PATH=$PWD:$PATH "$0" {arguments}"#
    );
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", &script]).arg(binary()).args([cgroups, systemd_run]);
    command.env_clear().env("PATH", path_with_server()).env("REDISMUTEX_LOCAL_DIR", home.dir());
    command.current_dir(home.0.path());
    Some(output(command).code(0).stderr)
}

#[test]
fn local_warns_of_its_service_only_when_it_starts_the_server() {
    let home = Home::new();
    let run = || messages_in(&home, SERVICE, SYSTEMD_REFUSES, "run --local --json k true");
    let Some(first) = run() else { return };
    let warning = first.lines().find(|line| line.contains(LINGER)).expect(&first);
    assert!(json(warning)["message"].as_str().unwrap().contains("report.service"), "{first}");
    assert!(!run().unwrap().contains(LINGER));
}

#[test]
fn local_warns_of_its_service_in_any_command_unless_quiet() {
    let cases = [
        ("local start", 1),
        ("ls --local", 1),
        ("run --local -q k true", 0),
        ("wait --local -q k", 0),
        ("hold --local --pid $$ k", 1),
        ("hold --local --pid $$ -q k", 0),
    ];
    let check = |arguments, warnings| {
        let home = Home::new();
        let Some(said) = messages_in(&home, SERVICE, SYSTEMD_REFUSES, arguments) else { return };
        assert_eq!(said.matches(LINGER).count(), warnings, "{arguments}: {said}");
        // `hold` releases in the background, and needs its server for that.
        output(home.program(&["wait", "--local", "k"])).code(0);
    };
    // Each case waits for a server of its own.
    std::thread::scope(|scope| {
        for (arguments, warnings) in cases {
            scope.spawn(move || check(arguments, warnings));
        }
    });
}

#[test]
fn local_warns_only_of_a_server_that_stays_in_a_service() {
    for (cgroups, systemd_run, warnings) in [
        (SERVICE, SYSTEMD_AGREES, 0),
        ("0::/", SYSTEMD_REFUSES, 0),
        ("0::/user.slice/user@1000.service/app.slice/terminal.scope", SYSTEMD_REFUSES, 0),
        ("0::/user.slice/user@1000.service/app.slice/report.service", SYSTEMD_REFUSES, 1),
        ("0::/system.slice/report.service/workers", SYSTEMD_REFUSES, 1),
        ("2:cpu:/\n1:name=systemd:/system.slice/report.service\n0::/", SYSTEMD_REFUSES, 1),
    ] {
        let home = Home::new();
        let Some(said) = messages_in(&home, cgroups, systemd_run, "local start") else { return };
        assert_eq!(said.matches(LINGER).count(), warnings, "{cgroups}: {said}");
    }
}

#[test]
fn local_is_silent_under_a_cron_that_spares_the_server() {
    for (cgroups, warnings) in [
        ("0::/system.slice/cron.service", 0),
        ("0::/system.slice/crond.service", 0),
        ("0::/system.slice/cronie.service", 0),
        ("2:cpu:/\n1:name=systemd:/system.slice/cron.service\n0::/", 0),
        ("0::/system.slice/anacron.service", 1),
        ("0::/user.slice/user@1000.service/app.slice/cron.service", 1),
    ] {
        let home = Home::new();
        let Some(said) = messages_in(&home, cgroups, SYSTEMD_REFUSES, "local start") else {
            return;
        };
        assert_eq!(said.lines().count(), warnings, "{cgroups}: {said}");
    }
}

/// systemd's cleaning of /tmp deletes a socket that is bound under any other name.
#[test]
fn local_server_binds_the_real_path_of_its_socket_where_it_can() {
    for (name, can_bind) in [("real", true), (&"long".repeat(40), false), ("${A}", false)] {
        let home = Home::new();
        let real = home.0.path().canonicalize().unwrap().join(name);
        let link = home.0.path().join("link");
        std::fs::create_dir(&real).unwrap();
        std::os::unix::fs::symlink(&real, &link).unwrap();
        let local = |action| {
            let mut command = program(&["local", action]);
            command.env("REDISMUTEX_LOCAL_DIR", link.join("server"));
            output(command).code(0);
        };
        local("start");
        let connection = std::os::unix::net::UnixStream::connect(link.join("server/redis.sock"));
        let bound = connection.and_then(|it| it.peer_addr());
        local("stop");
        let expected = if can_bind { real.join("server/redis.sock") } else { "redis.sock".into() };
        assert_eq!(bound.unwrap().as_pathname(), Some(&*expected));
    }
}

#[test]
fn local_finds_and_stops_a_server_that_bound_a_relative_path_as_in_2_8() {
    let home = Home::new();
    assert!(!home.runs());
    let mut command = Command::new(redismutex_testkit::Flavor::Any.find().unwrap());
    command.args(["--unixsocket", "redis.sock", "--port", "0"]).current_dir(home.dir());
    let mut server = start(command);
    assert!(becomes_true(|| home.runs()));
    home.run("true").code(0);
    assert_eq!(servers_in(&home), 1);
    output(home.program(&["local", "stop"])).code(0);
    server.end().code(0);
}

#[test]
fn local_lock_is_not_granted_twice_when_its_files_are_deleted() {
    let home = Home::new();
    let up = home.0.path().join("up");
    let script = format!("echo > {}; exec sleep 600", up.display());
    let held = start(home.program(&["run", "--local", "key", "--", "sh", "-c", &script]));
    assert!(becomes_true(|| up.exists()));
    std::fs::remove_dir_all(home.dir()).unwrap();
    home.run("echo second").code(69).stdout_is("").stderr_has("local stop --force");
    drop(held);
    output(home.program(&["local", "stop", "--force"])).code(0);
    home.run("echo second").code(0).stdout_is("second\n");
}

#[test]
fn stalled_server_gets_no_rival_and_is_ended_by_force() {
    use nix::sys::signal::{Signal, kill};

    let home = Home::new();
    output(home.program(&["local", "start"])).code(0);
    let log = read(&home.dir().join("server.log"));
    let server = log.lines().find_map(|line| line.split_once(':')?.0.parse().ok()).unwrap();
    kill(nix::unistd::Pid::from_raw(server), Signal::SIGSTOP).unwrap();
    let second = home.run("echo second");
    let stopped = output(home.program(&["local", "stop", "--force"]));
    let has_survived = !becomes_true(|| !crate::support::is_alive(server));
    if has_survived {
        kill(nix::unistd::Pid::from_raw(server), Signal::SIGKILL).unwrap();
    }
    second.code(69).stdout_is("").stderr_has(&format!("(process {server})"));
    stopped.code(0);
    assert!(!has_survived);
    home.run("echo later").code(0).stdout_is("later\n");
}

#[test]
fn local_stop_names_what_is_held_and_wants_force() {
    let home = Home::new();
    let up = home.0.path().join("up");
    let script = format!("echo > {}; exec sleep 600", up.display());
    let _held = start(home.program(&["run", "--local", "key", "--", "sh", "-c", &script]));
    assert!(becomes_true(|| up.exists()));
    output(home.program(&["local", "stop"])).code(2).stderr_has("key").stderr_has("--force");
    assert!(home.runs());
    output(home.program(&["local", "stop", "--force"])).code(0);
    assert!(!home.runs());
}

#[test]
fn the_local_server_holds_no_descriptor_of_whoever_started_it() {
    let home = Home::new();
    let bin = binary().display();
    let script =
        format!("{{ {bin} run --local --status-fd 3 k true; }} 3>&1 >/dev/null 2>&1 | cat");
    let mut command = Command::new("sh");
    command.args(["-c", &script]).env("REDISMUTEX_LOCAL_DIR", home.dir());
    command.env_remove("REDISMUTEX_URL").env_remove("REDIS_URL").env("PATH", path_with_server());
    // Ends only when nobody holds the pipe any more.
    output(command).code(0).stdout_has("acquired");
}

#[test]
fn refusal_is_told_while_nobody_has_the_lock() {
    let bench = Bench::new("refuses");
    bench.server.admin().config_set("min-replicas-to-write", "1");
    let mut run = Logged::start(bench.run(&[], &["true"]));
    run.says("NOREPLICAS");
    run.terminate().code(143);
}

#[test]
fn a_directory_that_others_may_enter_is_refused() {
    let home = Home::new();
    std::fs::create_dir(home.dir()).unwrap();
    std::fs::set_permissions(home.dir(), std::fs::Permissions::from_mode(0o777)).unwrap();
    home.run("true").code(70).stderr_has("700");
}

#[test]
fn a_machine_without_a_server_says_what_to_install() {
    let home = Home::new();
    let mut command = home.program(&["run", "--local", "k", "/bin/true"]);
    command.env("PATH", home.0.path()).env("CONDA_PREFIX", "env").env("CONDA_EXE", "conda");
    output(command).code(69).stderr_has("`conda install -c conda-forge valkey-server`");
}

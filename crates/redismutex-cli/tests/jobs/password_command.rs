//! `--password-command`: its output, its failures, and the life of its processes.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, CommandOutput, Logged, Terminal, await_renewal, becomes_true, is_alive, output, parent,
    read, script, start,
};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use redismutex_testkit::Server;
use std::io::Write as _;
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

const TOKEN: &str = "s3cret-token";
/// A fetch that notes its PID and waits while the file `slow` exists.
const GATED: &str = "if [ -e $D/slow ]; then echo $$ >> $D/fetches; fi; \
                     while [ -e $D/slow ]; do sleep 0.02; done; cat $D/token";
/// A job that notes its PID, and runs until the file `go` exists.
const JOB: &str = "-c 'echo $$ > $D/job; eval \"$PAUSE\"'";

/// A server that requires the password in the file `token`.
struct Service {
    bench: Bench,
    admin: redismutex_testkit::Admin,
}

impl Service {
    fn new() -> Self {
        let bench = Bench::new("token");
        let admin = bench.server.admin();
        admin.cmd(&["CONFIG", "SET", "requirepass", TOKEN]);
        std::fs::write(bench.file("token"), TOKEN).unwrap();
        Self { bench, admin }
    }

    /// A script in which `$FETCH` is `fetch`.
    fn script(&self, fetch: &str, text: &str) -> Command {
        let mut command = script(&self.bench, "bash", text);
        command.env("FETCH", fetch);
        command
    }

    /// `redismutex --password-command FETCH WORDS`.
    fn program(&self, fetch: &str, words: &str) -> Command {
        self.script(fetch, &format!("exec redismutex --password-command \"$FETCH\" {words}"))
    }

    fn call(&self, fetch: &str, words: &str) -> CommandOutput {
        let said = output(self.program(fetch, words));
        assert!(!format!("{said:?}").contains(TOKEN), "{said:?}");
        said
    }

    fn touch(&self, name: &str) {
        std::fs::write(self.bench.file(name), "").unwrap();
    }

    fn remove(&self, name: &str) {
        std::fs::remove_file(self.bench.file(name)).unwrap();
    }

    /// Waits for the first line of a file.
    fn pid_in(&self, name: &str) -> i32 {
        let file = self.bench.file(name);
        assert!(becomes_true(|| file.exists() && read(&file).contains('\n')), "no {name}");
        read(&file).lines().next().unwrap().parse().unwrap()
    }

    fn close_connections(&self) {
        for kind in ["normal", "pubsub"] {
            self.admin.cmd(&["CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes"]);
        }
    }

    /// Closes connections until `is_done`. A mutex reuses a login for a second.
    fn reconnect_until(&self, is_done: impl Fn() -> bool) {
        assert!(becomes_true(|| {
            self.close_connections();
            std::thread::sleep(Duration::from_millis(100));
            is_done()
        }));
    }

    /// A holder whose [`GATED`] fetch is waiting, and the PID of that fetch.
    fn holder_in_a_fetch(&self) -> (Logged, i32) {
        let mut command = self.program(GATED, &format!("run --expiry $SHORT_LEASE $K {JOB}"));
        command.process_group(0);
        let holder = Logged::start(command);
        self.pid_in("job");
        self.touch("slow");
        self.reconnect_until(|| self.bench.file("fetches").exists());
        (holder, self.pid_in("fetches"))
    }
}

#[test]
fn every_subcommand_logs_in() {
    let service = Service::new();
    for (words, code) in [
        ("run $K true", 0),
        ("once --every 1h $K true", 0),
        ("lead leader true", 0),
        ("ls", 0),
        ("wait free", 0),
        ("pause", 0),
        ("inspect free", 0),
        ("release free --value none", 79),
    ] {
        service.call("cat $D/token", words).code(code);
    }
}

#[test]
fn top_and_the_exporter_log_in() {
    let service = Service::new();
    let lock = format!("run shown-key {JOB}");
    let _holder = start(service.program("cat $D/token", &lock));
    service.pid_in("job");
    Terminal::start(&service.program("cat $D/token", "top")).shows("shown-key");
    let words = "exporter --listen 127.0.0.1:0 --delay 0.05";
    let exporter = Logged::start(service.program("cat $D/token", words));
    exporter.says("/metrics");
    let said = exporter.said();
    let address = said.split("http://").nth(1).unwrap().split('/').next().unwrap();
    assert!(becomes_true(|| {
        let mut connection = TcpStream::connect(address).unwrap();
        connection.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        std::io::read_to_string(connection).unwrap().contains("\nredismutex_up 1")
    }));
}

#[test]
fn doctor_logs_in_at_replicas_and_at_each_voter() {
    let service = Service::new();
    service.admin.cmd(&["CONFIG", "SET", "requirepass", ""]);
    let replica = Server::replica_of(&service.bench.server);
    let voters = [Server::start(), Server::start()];
    for server in voters.iter().chain([&replica]) {
        server.admin().cmd(&["CONFIG", "SET", "requirepass", TOKEN]);
    }
    service.admin.cmd(&["CONFIG", "SET", "requirepass", TOKEN]);
    let said = service.call("cat $D/token", "doctor").stdout_has("planned");
    assert!(!said.stdout.contains("with this login"), "{said:?}");
    let urls = voters.each_ref().map(|it| format!("--url '{}'", it.url())).join(" ");
    let said = service.call("cat $D/token", &format!("doctor --url \"$REDISMUTEX_URL\" {urls}"));
    assert!(!said.stdout.contains("NOAUTH"), "{said:?}");
    said.stdout_has("3 nodes");
}

#[test]
fn prompt_on_the_terminal_fails_instead_of_hanging() {
    let service = Service::new();
    let mut run = Terminal::start(&service.program("read token < /dev/tty", "run -n $K true"));
    run.shows("--password-command exited with code");
    run.ends(69);
}

#[test]
fn signal_for_a_job_spares_the_fetch_of_a_nested_call() {
    let service = Service::new();
    service.touch("slow");
    let inner = "trap '' TERM; redismutex run --password-command \"$FETCH\" inner echo ran";
    let job = "(eval \"$INNER\") & trap 'echo $$ > $D/told' TERM; wait; wait";
    let text = "exec redismutex run --password-file $D/token $K -c \"$JOB\"";
    // The fetch would inherit an ignored TERM.
    let mut command = service.script(&format!("exec env --default-signal sh -c '{GATED}'"), text);
    command.env("INNER", inner).env("JOB", job);
    let mut outer = start(command);
    let fetch = service.pid_in("fetches");
    outer.signal(Signal::SIGTERM);
    service.pid_in("told");
    // The signals for the deeper processes follow that for the job.
    std::thread::sleep(Duration::from_millis(200));
    assert!(is_alive(fetch));
    service.remove("slow");
    outer.end().stdout_is("ran\n");
}

#[test]
fn token_reaches_no_job_hook_log_or_process_list() {
    let look = "'env; cat /proc/[0-9]*/cmdline 2>/dev/null | grep -ac s3cret-toke[n]; true'";
    let words = format!("run --verbose --on-success {look} $K -c {look}");
    let said = Service::new().call("cat $D/token", &words).code(0);
    assert_eq!(said.stdout.lines().filter(|line| *line == "0").count(), 2, "{said:?}");
}

#[test]
fn untidy_output_is_understood() {
    let service = Service::new();
    service.admin.cmd(&["ACL", "SETUSER", "app", "on", ">a=b c", "~*", "&*", "+@all"]);
    for fetch in [
        r"cat $D/token; printf '\r\n'",
        r"printf '\357\273\277\n  '; cat $D/token; printf ' \t\n\n'",
        r"printf 'username=app\r\npassword=a=b c\r\n'",
        r"printf 'password=a=b c\n\nusername=app'",
        // Standard input is empty.
        "cat - $D/token",
    ] {
        service.call(fetch, "run -n $K true < $D/token").code(0).stderr_is("");
    }
}

#[test]
fn failure_is_named_without_the_output_or_the_command() {
    let service = Service::new();
    for (fetch, fault) in [
        ("cat $D/token; exit 3", "exited with code 3"),
        ("cat $D/token; kill -9 $$", "was ended by SIGKILL"),
        ("true", "printed no password"),
        (r"printf ' \r\n'", "printed no password"),
        (r"printf 'username=app\npassword=\n'", "printed no password"),
        (r"echo username=; printf password=; cat $D/token", "printed no name"),
        ("echo Welcome; cat $D/token", "printed 2 lines"),
        (r"cat $D/token; printf '\377'", "printed text that is neither"),
        ("cat $D/token; exec yes 2>/dev/null", "printed more than 64 KiB"),
    ] {
        let said = service.call(&format!("{fetch} # private"), "run -n $K echo ran");
        let said = said.code(69).stdout_is("").stderr_has(&format!("--password-command {fault}"));
        assert!(!said.stderr.contains("private") && !said.stderr.contains("Welcome"), "{said:?}");
    }
}

#[test]
fn failure_does_not_advise_a_longer_wait_for_redis() {
    let said = Service::new().call("exit 127", "run $K true").code(69).stderr_has("code 127");
    assert!(!said.stderr.contains("--wait-for-server"), "{said:?}");
}

#[test]
fn command_inherits_standard_error() {
    let said = Service::new().call("echo note >&2; cat $D/token", "run $K true");
    said.code(0).stderr_is("note\n");
}

#[test]
fn conflicts_are_refused_on_either_side_of_the_subcommand() {
    let service = Service::new();
    for words in ["--local ls", "ls --local", "--password-file f ls", "ls --password-file f"] {
        service.call("echo > $D/ran", words).code(2).stderr_has("cannot be used with");
    }
    assert!(!service.bench.file("ran").exists());
}

#[test]
fn slow_first_fetch_does_not_fail_a_run_that_does_not_wait() {
    let service = Service::new();
    let mut command = service.program("sleep 6; cat $D/token", "run -n $K true");
    command.env("REDISMUTEX_URL", service.bench.server.bare_url());
    output(command).code(0);
}

#[test]
#[ignore = "waits for the time limit of a minute"]
fn command_that_hangs_is_killed_and_lets_optional_work_run() {
    let service = Service::new();
    let mut optional = service.program("exec sleep 600", "run --on-unavailable run $K echo ran");
    optional.env("REDISMUTEX_URL", service.bench.server.bare_url());
    let mut optional = start(optional);
    let command = service.program("echo $$ > $D/fetch; exec sleep 600", "run -n $K true");
    let said = start(command).end_within(Duration::from_secs(120));
    said.code(69).stderr_has("--password-command did not end within");
    assert!(!is_alive(service.pid_in("fetch")));
    optional.end().code(0).stdout_is("ran\n");
}

#[test]
fn optional_work_does_not_run_after_a_command_that_fails() {
    let said = Service::new().call("exit 1", "run --on-unavailable run $K echo ran");
    said.code(69).stdout_is("");
}

#[test]
fn refused_login_is_retried_only_in_a_wait_that_the_user_has_set() {
    let service = Service::new();
    let said = service.call("echo stale", "run $K true");
    said.code(70).stderr_has("WRONGPASS").stderr_has("--password-command");
    let fetch = "if [ -e $D/asked ]; then cat $D/token; else echo > $D/asked; echo stale; fi";
    service.call(fetch, "run -w $PATIENCE $K true").code(0);
}

#[test]
fn holder_outlasts_a_change_of_the_token() {
    let service = Service::new();
    let words = format!("run --expiry $SHORT_LEASE $K {JOB}");
    let mut holder = Logged::start(service.program("cat $D/token", &words));
    service.pid_in("job");
    std::fs::write(service.bench.file("token"), "next").unwrap();
    service.admin.cmd(&["CONFIG", "SET", "requirepass", "next"]);
    service.close_connections();
    await_renewal(&service.admin, &service.bench.key);
    service.touch("go");
    holder.end().code(0);
}

#[test]
fn exit_status_is_kept_although_children_are_reaped_or_ignored() {
    let service = Service::new();
    let text = "trap '' CHLD; exec redismutex ls --password-command \"$FETCH\"";
    output(service.script("cat $D/token; exit 3", text)).stderr_has("exited with code 3");
    // `lead` reaps all its children between two attempts.
    let fetch = "cat $D/token; [ -e $D/asked ] && exit 4; echo > $D/asked; exit 3";
    let leader = Logged::start(service.program(fetch, "lead --json $K true"));
    leader.says("exited with code 4");
}

#[test]
fn no_fetch_outlives_the_program() {
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let service = Service::new();
        // `timeout` leaves the process group.
        let fetch = "trap '' TERM; timeout 600 sh -c 'echo $$ > $D/inner; exec sleep 600' & \
                     echo $$ > $D/fetch; wait";
        let mut leader = start(service.program(fetch, "lead $K true"));
        let pids = [service.pid_in("fetch"), service.pid_in("inner")];
        leader.signal(signal);
        leader.end().code(128 + signal as i32);
        assert!(becomes_true(|| !pids.into_iter().any(is_alive)));
    }
}

#[test]
fn background_process_of_a_fetch_ends_with_it() {
    let service = Service::new();
    service.call("sleep 600 & echo $! > $D/left; cat $D/token", "run $K true").code(0);
    assert!(!is_alive(service.pid_in("left")));
}

#[test]
fn killed_watcher_fails_the_fetch_and_leaves_nothing() {
    let service = Service::new();
    let mut run = start(service.program("echo $$ > $D/fetch; exec sleep 600", "run -n $K true"));
    let fetch = service.pid_in("fetch");
    kill(Pid::from_raw(parent(fetch)), Signal::SIGKILL).unwrap();
    run.end().code(69).stderr_has("the process that watches it was killed");
    assert!(becomes_true(|| !is_alive(fetch)));
}

#[test]
fn hold_returns_although_a_daemon_of_the_fetch_keeps_its_pipes() {
    let service = Service::new();
    let fetch = "setsid sh -c 'echo > $D/daemon$0; while [ -d $D ]; do sleep 0.1; done' $$ & \
                 while [ ! -e $D/daemon$$ ]; do sleep 0.02; done; cat $D/token";
    let text = "hold() { redismutex hold -n --password-command \"$FETCH\" $1; }; \
                eval \"$(hold $K)\" && echo held; env | grep -c -f $D/token; \
                eval \"$(hold busy)\" || echo busy";
    service.admin.cmd(&["SET", "busy", "other", "PX", "600000"]);
    output(service.script(fetch, text)).code(0).stdout_is("held\n0\nbusy\n");
}

/// These tests need a short lease, whose renewal makes the holder connect again.
mod timed {
    use super::*;

    /// Opens the gate, and checks that the fetch was still there to pass it.
    fn assert_fetch_survived(service: &Service, fetch: i32) {
        assert!(becomes_true(|| !is_alive(service.pid_in("job"))));
        assert!(is_alive(fetch));
        service.remove("slow");
    }

    /// The first fetch runs before the mutex exists, which must know its time all the same.
    #[test]
    fn slow_command_never_runs_beside_itself() {
        let service = Service::new();
        let fetch = "mkdir $D/busy || touch $D/overlap; sleep 1.5; rmdir $D/busy; cat $D/token";
        let mut holder = Logged::start(service.program(fetch, &format!("run --expiry 9 $K {JOB}")));
        service.pid_in("job");
        service.reconnect_until(|| service.bench.file("busy").exists());
        await_renewal(&service.admin, &service.bench.key);
        service.touch("go");
        holder.end().code(0);
        assert!(!service.bench.file("overlap").exists());
    }

    #[test]
    fn signal_to_the_process_group_ends_no_fetch() {
        let service = Service::new();
        let (mut holder, fetch) = service.holder_in_a_fetch();
        killpg(Pid::from_raw(holder.process.pid()), Signal::SIGTERM).unwrap();
        assert_fetch_survived(&service, fetch);
        holder.end();
    }

    #[test]
    fn fetch_is_no_orphan_of_a_killed_guardian() {
        let service = Service::new();
        let (mut holder, fetch) = service.holder_in_a_fetch();
        kill(Pid::from_raw(parent(service.pid_in("job"))), Signal::SIGKILL).unwrap();
        assert_fetch_survived(&service, fetch);
        holder.end().code(70);
    }

    #[test]
    fn errors_of_later_fetches_do_not_block_behind_hold() {
        let service = Service::new();
        let fetch = "if [ -e $D/up ]; then head -c 200000 /dev/zero >&2; echo > $D/later; fi; \
                     cat $D/token";
        let text = "eval \"$(redismutex hold --expiry $SHORT_LEASE --password-command \"$FETCH\" \
                    $K)\" && eval \"$PAUSE\"";
        let mut shell = start(service.script(fetch, text));
        assert!(becomes_true(|| service.bench.file("up").exists()));
        service.reconnect_until(|| service.bench.file("later").exists());
        await_renewal(&service.admin, &service.bench.key);
        service.touch("go");
        shell.end().code(0);
    }
}

//! A login that has worked and is then refused, for each command that waits and each source of its
//! password. The command retries for 10 s, and for longer only if it can read a new password.

#![cfg(target_os = "linux")]

use crate::support::{Bench, Logged, becomes_true, script};
use redismutex_testkit::Admin;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

const RETRIED_FOR: Duration = Duration::from_secs(10);

/// The words of each command before the server's options, and after them. The first three wait for
/// a busy lock, and `once --repeat` is idle between its runs.
const COMMANDS: [(&str, &str); 4] = [
    ("lead", "$K true"),
    ("run", "$K true"),
    ("wait", "$K"),
    // A refusal in the middle of a run is first retried for the rest of the lease.
    ("once --repeat --every 1s --expiry 6s", "$K-free true"),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Source {
    Url,
    File,
    /// Its writer has ended.
    ClosedPipe,
    NamedPipe,
    DeletedFile,
}

impl Source {
    const ALL: [Self; 5] =
        [Self::Url, Self::File, Self::ClosedPipe, Self::NamedPipe, Self::DeletedFile];

    fn can_change(self) -> bool {
        matches!(self, Self::File | Self::NamedPipe)
    }

    /// The shell's commands before the call, and the call's option.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Url => ("REDISMUTEX_URL=${REDISMUTEX_URL/app@/app:old@}", ""),
            Self::File => (":", "--password-file $D/password"),
            Self::ClosedPipe => (":", "--password-file <(echo old)"),
            Self::NamedPipe => (
                "rm $D/password; mkfifo $D/password; (echo old > $D/password &)",
                "--password-file $D/password",
            ),
            Self::DeletedFile => {
                ("exec 5<$D/password; rm $D/password", "--password-file /dev/fd/5")
            }
        }
    }
}

/// A command that has logged in and waits.
struct Waiting {
    bench: Bench,
    admin: Admin,
    process: Logged,
}

impl Waiting {
    fn start((command, rest): (&str, &str), source: Source) -> Self {
        let bench = Bench::new("login");
        let admin = bench.server.admin();
        admin.cmd(&["SET", &bench.key, "other"]);
        add_user(&admin, "old");
        std::fs::write(bench.file("password"), "old\n").unwrap();
        let (set_up, option) = source.words();
        let text = format!(
            "export REDISMUTEX_URL={}; {set_up}; exec redismutex {command} {option} {rest}",
            bench.url().replace("://", "://app@")
        );
        let process = Logged::start(script(&bench, "bash", &text));
        let waiting = Self { bench, admin, process };
        assert!(becomes_true(|| waiting.has_asked()));
        waiting
    }

    /// Whether the command has asked about its lock on a connection that is still open.
    fn has_asked(&self) -> bool {
        let clients = self.admin.cmd(&["CLIENT", "LIST"]).text().unwrap();
        clients.lines().any(|line| line.contains("user=app") && line.contains("cmd=evalsha"))
    }

    /// The server closes the connections of a user that is deleted.
    fn refuse(&self) -> Instant {
        let began = Instant::now();
        self.admin.cmd(&["ACL", "DELUSER", "app"]);
        assert!(becomes_true(|| self.admin.info("errorstats", "errorstat_WRONGPASS").is_some()));
        began
    }
}

fn add_user(admin: &Admin, password: &str) {
    let password = format!(">{password}");
    assert!(
        !admin.cmd(&["ACL", "SETUSER", "app", "on", &password, "~*", "&*", "+@all"]).is_error()
    );
}

fn in_each_cell(test: impl Fn(Waiting, Source) + Sync) {
    std::thread::scope(|scope| {
        for (command, source) in COMMANDS.iter().flat_map(|it| Source::ALL.map(|by| (*it, by))) {
            let named = std::thread::Builder::new().name(format!("{} with {source:?}", command.0));
            let test = &test;
            named
                .spawn_scoped(scope, move || test(Waiting::start(command, source), source))
                .unwrap();
        }
    });
}

#[test]
fn user_that_is_missing_for_a_moment_ends_no_command() {
    in_each_cell(|waiting, _| {
        waiting.refuse();
        std::thread::sleep(Duration::from_millis(2_500));
        add_user(&waiting.admin, "old");
        assert!(becomes_true(|| waiting.has_asked()));
    });
}

#[test]
fn lasting_refusal_ends_a_command_unless_its_password_can_change() {
    in_each_cell(|mut waiting, source| {
        let began = waiting.refuse();
        if !source.can_change() {
            waiting.process.end().code(70).stderr_has("WRONGPASS").stderr_has("--password-file");
            assert!(began.elapsed() >= RETRIED_FOR);
            return;
        }
        std::thread::sleep(RETRIED_FOR + Duration::from_secs(2));
        add_user(&waiting.admin, "new");
        // A named pipe blocks its writer until the command reads it.
        let file = waiting.bench.file("password");
        std::thread::spawn(move || {
            // The command keeps the pipe open for 200 ms, which a busy machine's writer can miss.
            while let Err(error) = std::fs::write(&file, "new\n") {
                assert_eq!(error.kind(), ErrorKind::BrokenPipe);
            }
        });
        assert!(becomes_true(|| waiting.has_asked()));
    });
}

#[test]
fn refusal_does_not_shorten_a_wait_of_a_given_length() {
    let commands = ["run --wait 10m", "run --wait-for-server 10m"].map(|it| (it, "$K true"));
    let commands = commands.into_iter().chain([("wait --wait 10m", "$K")]);
    let all: Vec<_> = commands.map(|command| Waiting::start(command, Source::Url)).collect();
    for waiting in &all {
        waiting.refuse();
    }
    std::thread::sleep(RETRIED_FOR + Duration::from_secs(2));
    for waiting in &all {
        waiting.admin.cmd(&["DEL", &waiting.bench.key]);
        add_user(&waiting.admin, "old");
    }
    for mut waiting in all {
        waiting.process.end().code(0);
    }
}

#[test]
fn refusal_that_outlasts_a_wait_of_a_given_length_exits_with_70() {
    let all = [("run --wait 30", "$K true"), ("wait --wait 30", "$K")].map(|command| {
        let waiting = Waiting::start(command, Source::Url);
        waiting.refuse();
        waiting
    });
    for mut waiting in all {
        waiting.process.end().code(70).stderr_has("--password-file");
    }
}

/// A change of the password closes no connection.
#[test]
fn repeat_outlasts_a_change_of_the_password() {
    let waiting = Waiting::start(COMMANDS[3], Source::Url);
    let Waiting { admin, .. } = &waiting;
    admin.cmd(&["ACL", "SETUSER", "app", "resetpass", ">new"]);
    // That is more than one period needs.
    let scripts = Some(admin.calls("evalsha").unwrap_or(0) + 10);
    assert!(becomes_true(|| admin.calls("evalsha") > scripts));
}

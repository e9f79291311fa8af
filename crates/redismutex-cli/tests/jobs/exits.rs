//! However a subcommand ends, it leaves no lock on a server that can answer.

#![cfg(target_os = "linux")]

use crate::support::{Running, becomes_true, program_at, start};
use nix::sys::signal::Signal;
use redismutex_testkit::{PATIENCE, Proxy, Server, patient};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

/// One way. A request to the distant server is still on its way when the others have answered.
const DISTANCE: Duration = Duration::from_millis(100);
const CALM: &[&str] = &[];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    Success,
    Failure,
    /// The program exists, but cannot be executed, which shows only under the lock.
    NotExecutable,
    SignalInJob,
    SignalInWait,
    Timeout,
    MaxHold,
    /// A waiter of `once` is handed the lock, and finds that the period has had its run.
    HadTurn,
    ReleasedByValue,
    ReleasedByForce,
}

struct Topology {
    servers: Vec<Server>,
    _distant: Option<Proxy>,
    urls: String,
}

impl Topology {
    fn start(count: usize) -> Self {
        let servers: Vec<_> = (0..count).map(|_| Server::start()).collect();
        let distant = (count > 1).then(|| Proxy::start(servers[0].address()));
        distant.iter().for_each(|proxy| proxy.delay_all(DISTANCE));
        let first = distant.as_ref().map_or_else(|| servers[0].bare_url(), Proxy::bare_url);
        let urls =
            [first].into_iter().chain(servers[1..].iter().map(Server::bare_url)).map(patient);
        Self { urls: urls.collect::<Vec<_>>().join(" "), servers, _distant: distant }
    }

    fn holders(&self, key: &str) -> Vec<String> {
        self.servers.iter().filter_map(|server| server.admin().get(key)).collect()
    }

    fn plant(&self, key: &str) {
        self.servers
            .iter()
            .for_each(|it| drop(it.admin().cmd(&["SET", key, "rival", "EX", "600"])));
    }
}

struct Case<'a> {
    topology: &'a Topology,
    subcommand: &'a [&'a str],
    output: &'a [&'a str],
    ending: Ending,
    key: String,
    dir: tempfile::TempDir,
}

impl Case<'_> {
    fn is_possible(&self) -> bool {
        let (name, repeats) = (self.subcommand[0], self.subcommand.contains(&"--repeat"));
        let is_service = repeats || name == "lead";
        match self.ending {
            _ if name == "once" && self.topology.servers.len() > 1 => false,
            Ending::HadTurn => name == "once" && !repeats,
            Ending::ReleasedByValue | Ending::ReleasedByForce => self.subcommand == ["run"],
            Ending::Success | Ending::Failure => !repeats,
            Ending::NotExecutable => name != "hold",
            Ending::Timeout | Ending::MaxHold => !is_service,
            Ending::SignalInJob | Ending::SignalInWait => true,
        }
    }

    /// The job begins once every server has its lock, and ends with `last`.
    fn job(&self, options: &[&str], last: &str) -> Command {
        let dir = self.dir.path().display();
        let job = format!("touch {dir}/up; until [ -e {dir}/go ]; do sleep 0.02; done; {last}");
        let words = [self.subcommand, self.output, &["--expiry", "10m"], options, &[&self.key]];
        let mut command = program_at(&self.topology.urls, &words.concat());
        match (self.subcommand[0], self.ending) {
            ("hold", Ending::Success | Ending::Failure | Ending::SignalInJob | Ending::MaxHold) => {
                let (key, hold) = (&self.key, words.concat().join(" "));
                let release = format!("trap '\"$0\" release {key}' EXIT; trap exit TERM");
                let script = format!("eval \"$(\"$0\" {hold})\" || exit; {release}; {job}");
                let mut shell = Command::new("bash");
                shell.arg("-c").arg(script).arg(command.get_program());
                shell.env("REDISMUTEX_URL", &self.topology.urls);
                return shell;
            }
            ("hold", _) => command.args(["--pid", "0"]),
            (_, Ending::NotExecutable) => command.arg(self.broken_program()),
            _ => command.args(["-c", &job]),
        };
        command
    }

    fn broken_program(&self) -> std::path::PathBuf {
        use std::os::unix::fs::PermissionsExt as _;
        let file = self.dir.path().join("broken");
        std::fs::write(&file, "#!/no/such/interpreter\n").unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).unwrap();
        file
    }

    fn holding(&self, options: &[&str], last: &str) -> Running {
        let mut holder = start(self.job(options, last));
        let has_begun = || self.dir.path().join("up").exists();
        assert!(becomes_true(|| has_begun() || holder.0.try_wait().unwrap().is_some()));
        assert!(has_begun(), "{:?} {:?}: {:?}", self.subcommand, self.ending, holder.end());
        let all = self.topology.servers.len();
        assert!(becomes_true(|| self.topology.holders(&self.key).len() == all));
        holder
    }

    fn let_job_end(&self) {
        std::fs::write(self.dir.path().join("go"), "").unwrap();
    }

    /// Outlasts the second after which a waiter starts the thread of its status line.
    fn waiting(&self, options: &[&str]) -> Running {
        let waiter = start(self.job(options, "true"));
        thread::sleep(Duration::from_millis(1500));
        waiter
    }

    /// Returns the owner tokens that are left on the servers.
    fn run(&self) -> Vec<String> {
        let Self { topology, key, ending, .. } = self;
        match ending {
            Ending::Success | Ending::Failure => {
                let mut holder =
                    self.holding(CALM, if *ending == Ending::Success { "true" } else { "exit 3" });
                self.let_job_end();
                holder.end();
            }
            Ending::NotExecutable => drop(start(self.job(CALM, "")).end()),
            Ending::SignalInJob => {
                let mut holder = self.holding(CALM, "true");
                holder.signal(Signal::SIGTERM);
                holder.end();
            }
            Ending::MaxHold => {
                // On a busy machine, the limit can come before the job has begun.
                let ended = start(self.job(&["--max-hold", "3"], "true")).end();
                assert!(ended.stderr.contains("held for all of --max-hold"), "{ended:?}");
                if self.subcommand == ["hold"] {
                    // The background run has ended the shell, and releases the lock after that.
                    assert!(
                        becomes_true(|| topology.holders(key).is_empty()),
                        "the lock stays held"
                    );
                }
            }
            Ending::SignalInWait | Ending::Timeout => {
                topology.plant(key);
                // A free server gives its vote to each try, which has to take it back.
                topology.servers[..topology.servers.len() / 2]
                    .iter()
                    .for_each(|it| _ = it.admin().del(key));
                let mut waiter =
                    self.waiting(if *ending == Ending::Timeout { &["-w", "2"] } else { CALM });
                if *ending == Ending::SignalInWait {
                    waiter.signal(Signal::SIGTERM);
                }
                waiter.end();
                return topology.holders(key).into_iter().filter(|it| it != "rival").collect();
            }
            Ending::HadTurn => {
                let retry = ["--retry", "2"];
                let all =
                    [self.holding(&retry, "true"), self.waiting(&retry), self.waiting(&retry)];
                self.let_job_end();
                all.into_iter().for_each(|mut host| drop(host.end().code(0)));
            }
            Ending::ReleasedByValue | Ending::ReleasedByForce => {
                topology.plant(key);
                let how = if *ending == Ending::ReleasedByForce {
                    ["--force", "--yes"]
                } else {
                    ["--value", "rival"]
                };
                start(program_at(&topology.urls, &["release", how[0], how[1], key])).end().code(0);
            }
        }
        topology.holders(key)
    }
}

fn assert_no_lock_is_left(topology: &Topology) {
    use Ending::*;
    let subcommands: [&[&str]; 6] = [
        &["run"],
        &["run", "--also", "OTHER"],
        &["lead"],
        &["hold"],
        &["once", "--every", "500w"],
        &["once", "--every", "500w", "--repeat"],
    ];
    let endings = [
        Success,
        Failure,
        NotExecutable,
        SignalInJob,
        SignalInWait,
        Timeout,
        MaxHold,
        HadTurn,
        ReleasedByValue,
        ReleasedByForce,
    ];
    let mut left = Vec::new();
    for (subcommand, output) in subcommands.into_iter().flat_map(|it| [(it, CALM), (it, &["-q"])]) {
        thread::scope(|scope| {
            let case = |ending| {
                scope.spawn(move || {
                    let key = redismutex_testkit::random_key();
                    let other = format!("{key}-other");
                    let subcommand: Vec<_> = subcommand
                        .iter()
                        .map(|it| if *it == "OTHER" { &*other } else { it })
                        .collect();
                    let dir = tempfile::tempdir().unwrap();
                    let case = Case { topology, subcommand: &subcommand, output, ending, key, dir };
                    let left = if case.is_possible() {
                        [case.run(), topology.holders(&other)].concat()
                    } else {
                        Vec::new()
                    };
                    (!left.is_empty()).then(|| format!("{subcommand:?} {output:?} {ending:?}"))
                })
            };
            left.extend(endings.map(case).into_iter().filter_map(|it| it.join().unwrap()));
        });
    }
    assert!(left.is_empty(), "these have left a lock: {left:#?}");
}

mod timed {
    use super::*;

    #[test]
    fn no_exit_leaves_a_lock_on_one_server() {
        assert_no_lock_is_left(&Topology::start(1));
    }

    #[test]
    fn no_exit_leaves_a_lock_on_a_quorum_with_a_distant_server() {
        assert_no_lock_is_left(&Topology::start(3));
    }

    #[test]
    fn wait_for_a_silent_server_has_a_limit_and_a_second_signal_ends_it() {
        let topology = Topology::start(3);
        let mut took = Vec::new();
        for signals in [1, 2] {
            let (key, dir) = (redismutex_testkit::random_key(), tempfile::tempdir().unwrap());
            let ending = Ending::SignalInJob;
            let case =
                Case { topology: &topology, subcommand: &["run"], output: CALM, ending, key, dir };
            let mut holder = case.holding(CALM, "true");
            let _silent = topology.servers[0].pause();
            holder.signal(Signal::SIGTERM);
            assert!(becomes_true(|| topology.servers[1].admin().get(&case.key).is_none()));
            let began = Instant::now();
            if signals == 2 {
                thread::sleep(Duration::from_millis(300));
                holder.signal(Signal::SIGTERM);
            }
            assert_eq!(holder.end().code, 143);
            took.push(began.elapsed());
        }
        assert!(
            took[1] < Duration::from_millis(1500) && took[1] < took[0] && took[0] < PATIENCE / 4,
            "{took:?}"
        );
    }
}

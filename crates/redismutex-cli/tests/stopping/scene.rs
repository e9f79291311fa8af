//! One job under one lock on a prepared host, as seen from outside its namespaces.

use nix::pty::openpty;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redismutex::blocking::RedisMutex;
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, Server, eventually, random_key};
use std::fs::{self, File, Permissions};
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::{self, JoinHandle};

/// `outer` is the test's own /proc, in which each process finds the PID that the test sees.
const JOB: &str = "#!/bin/sh
echo >> starts
(read pid _ < outer/self/stat; echo $pid >> steps; exec sleep 200)
true";
/// Forks nothing, for a host with a limit on processes.
const LONE_JOB: &str = "#!/bin/sh\necho >> starts; exec sleep 200";
/// Prepares a private host. Its shell stays as PID 1, so that the job is an ordinary process.
const AS_ROOT: &str = r#"
hide() { mount -t proc -o hidepid=$1 proc /proc; }
sudoers() {
    printf 'Defaults !fqdn, !syslog, !pam_session, !pam_acct_mgmt\nALL ALL=NOPASSWD: ALL\n' > private/sudoers
    chmod 440 private/sudoers; mount --bind private/sudoers /etc/sudoers
}
# Linux's ps reads /proc, so it runs in a copy of the mounts that still has one.
only_ps() {
    mkdir private/root; mount --rbind / private/root
    install /usr/sbin/chroot private; setcap cap_sys_chroot+ep private/chroot
    printf '#!/bin/sh\n%s\nexec %s/chroot %s/root /bin/ps "$@"\n' \
        "$1" $PWD/private $PWD/private > ps
    chmod 755 ps; mount --bind ps /bin/ps; mount -t tmpfs none /proc
}
posix_only() {
    printf %s "$POSIX_ONLY" | cc -x c -o private/posix - && AS_USER="private/posix $AS_USER"
}
mkdir outer private; touch redismutex
mount --bind /proc outer; mount -t proc proc /proc; mount -t tmpfs none private
mount --bind "$PROGRAM" redismutex
eval "$PREPARE" || exit
$AS_USER "./$CALLER"; echo $? > code; exec sleep 200"#;
const AS_OURSELVES: &str = r#""./$CALLER"; echo $? > code"#;

/// A host and a job on it.
#[derive(Clone, Copy)]
pub(crate) struct Host {
    /// Commands for root in private namespaces. The rest then runs as an ordinary user.
    pub(crate) as_root: Option<&'static str>,
    /// Commands for the shell that calls redismutex.
    pub(crate) setup: &'static str,
    /// The file name of the job, and of the script that calls redismutex.
    pub(crate) name: &'static str,
    /// The program through which the job is started.
    pub(crate) launcher: &'static str,
    pub(crate) has_terminal: bool,
}

pub(crate) const PLAIN: Host =
    Host { as_root: None, setup: "", name: "job.sh", launcher: "", has_terminal: false };

/// Says so if the tests that need root are left out.
pub(crate) fn is_root() -> bool {
    let is_root = nix::unistd::geteuid().is_root();
    if !is_root {
        // The harness hides `eprintln!` in passing tests.
        let _ = std::io::stderr().write_all(b"not root: the rows that need root are left out\n");
    }
    is_root
}

pub(crate) struct Scene {
    pub(crate) proxy: Proxy,
    pub(crate) key: String,
    url: String,
    child: Child,
    dir: tempfile::TempDir,
    _terminal: Option<OwnedFd>,
}

impl Scene {
    /// Runs `redismutex LINE KEY` with the job, and returns when the job works.
    pub(crate) fn start(server: &Server, host: Host, line: &str) -> Self {
        let user = "setpriv --reuid 65534 --regid 65534 --clear-groups";
        let scene = Self::spawn(server, host, line, JOB, user);
        // A step is known by its name once it has called `exec`.
        eventually(|| {
            assert!(!scene.has_exited(), "{}", scene.log());
            scene.processes("steps").first().is_some_and(|it| it.status("Name:") == "sleep")
        });
        scene
    }

    /// The limit counts all processes of a user, so each scene has a user of its own.
    pub(crate) fn with_process_limit(server: &Server, limit: u32, line: &str) -> Self {
        static SCENES: AtomicU32 = AtomicU32::new(0);
        let id = 40_000 + std::process::id() % 200 * 100 + SCENES.fetch_add(1, Ordering::Relaxed);
        // The script of `hold` needs room for itself and for `$(…)`.
        let limit = limit + u32::from(line.starts_with("hold"));
        let user =
            format!("prlimit --nproc={limit} setpriv --reuid {id} --regid {id} --clear-groups");
        let launcher = if line.starts_with("hold") { "." } else { "" };
        let host = Host { as_root: Some(""), launcher, ..PLAIN };
        Self::spawn(server, host, line, LONE_JOB, &user)
    }

    fn spawn(server: &Server, host: Host, line: &str, job: &str, user: &str) -> Self {
        let (dir, proxy) = (tempfile::tempdir().unwrap(), Proxy::start(server.address()));
        let (key, Host { setup, name, launcher, .. }) = (random_key(), host);
        let call = match line.starts_with("hold") {
            true => format!("eval \"$(./redismutex {line} {key})\" || exit; {launcher} ./{name}"),
            false => format!("exec ./redismutex {line} {key} -- {launcher} ./{name}"),
        };
        let caller = format!(
            "#!/bin/sh\nread pid _ < outer/self/stat; echo $pid > caller\n{setup}\n{call}\ntrue"
        );
        // A shell writes the scripts: a fork of this process could keep them open for writing.
        let write = r#"mkdir bin; printf '%s\n' "$1" > "$3"; printf '%s\n' "$2" > "bin/$3"
            touch starts steps caller log; chmod -R 777 ."#;
        let mut shell = Command::new("sh");
        shell.args(["-c", write, "sh", job, &caller, name]).current_dir(&dir);
        assert!(shell.status().unwrap().success());
        fs::set_permissions(&dir, Permissions::from_mode(0o777)).unwrap();
        let (program, mut command) = (env!("CARGO_BIN_EXE_redismutex"), Command::new("env"));
        if let Some(prepare) = host.as_root {
            command.args(["unshare", "--mount", "--pid", "--fork", "--kill-child"]);
            command.env("PREPARE", prepare).env("POSIX_ONLY", include_str!("posix_only.c"));
        } else {
            symlink("/proc", dir.path().join("outer")).unwrap();
            symlink(program, dir.path().join("redismutex")).unwrap();
        }
        command.arg("setsid").stdin(Stdio::null());
        let terminal = host.has_terminal.then(|| {
            let pty = openpty(None, None).unwrap();
            command.arg("--ctty").stdin(pty.slave);
            pty.master
        });
        command.args(["sh", "-c", if host.as_root.is_some() { AS_ROOT } else { AS_OURSELVES }]);
        let log = File::options().append(true).open(dir.path().join("log")).unwrap();
        command.env("PROGRAM", program).env("AS_USER", user).env("CALLER", format!("bin/{name}"));
        command.env("REDISMUTEX_URL", proxy.bare_url()).current_dir(&dir);
        let child = command.stdout(Stdio::null()).stderr(log).spawn().unwrap();
        Self { proxy, key, url: server.bare_url(), child, dir, _terminal: terminal }
    }

    fn read(&self, file: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.dir.path().join(file)).unwrap_or_default()).into()
    }

    fn processes(&self, file: &str) -> Vec<Process> {
        self.read(file).lines().filter_map(|pid| pid.parse().ok()).map(Process).collect()
    }

    pub(crate) fn log(&self) -> String {
        self.read("log")
    }

    #[track_caller]
    pub(crate) fn says(&self, text: &str) {
        let until = std::time::Instant::now() + PATIENCE;
        while !self.log().contains(text) {
            assert!(std::time::Instant::now() < until, "no {text:?} in {:?}", self.log());
            thread::sleep(std::time::Duration::from_millis(50));
        }
    }

    /// How often the job has started.
    pub(crate) fn starts(&self) -> usize {
        self.read("starts").len()
    }

    /// The process that does the work of the job's first start.
    pub(crate) fn step(&self) -> Process {
        self.processes("steps")[0]
    }

    pub(crate) fn last_step(&self) -> Process {
        self.processes("steps").pop().unwrap()
    }

    /// `redismutex`, or the script that has called `hold`.
    pub(crate) fn caller(&self) -> Process {
        self.processes("caller")[0]
    }

    pub(crate) fn guardian(&self) -> Process {
        let parent = |it: &Process| it.status("PPid:").parse().ok().map(Process);
        let mut ancestors = std::iter::successors(Some(self.step()), parent);
        ancestors.find(|it| it.status("Name:") == "lock-guardian").unwrap()
    }

    /// Ends the step, after which the job ends by itself.
    pub(crate) fn end_job(&self) {
        self.step().signal(Signal::SIGKILL);
    }

    /// Waits for the lock on a thread, which returns whether the step had its signal at the grant.
    pub(crate) fn wait_for_the_lock(&self) -> JoinHandle<bool> {
        let mutex = RedisMutex::builder(&*self.url).block_time(PATIENCE).expiry(LONG_LEASE);
        let (mutex, key, step) = (mutex.build().unwrap(), self.key.clone(), self.step());
        thread::spawn(move || {
            let guard = mutex.acquire(key).unwrap();
            let had_its_signal = step.has_its_signal();
            guard.release().unwrap();
            had_its_signal
        })
    }

    pub(crate) fn has_exited(&self) -> bool {
        self.read("code").ends_with('\n')
    }

    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        eventually(|| self.has_exited());
        self.read("code").trim().parse().ok()
    }
}

impl Drop for Scene {
    /// Our child leads the process group of the job, or is the parent of its PID namespace.
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(-self.child.id().cast_signed()), Signal::SIGKILL);
        let own_directory = |it: &Process| {
            fs::read_link(format!("/proc/{}/cwd", it.0)).is_ok_and(|cwd| cwd == self.dir.path())
        };
        self.processes("steps")
            .into_iter()
            .filter(own_directory)
            .for_each(|it| it.signal(Signal::SIGKILL));
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A process of a scene, by the PID that the test sees.
#[derive(Clone, Copy)]
pub(crate) struct Process(i32);

impl Process {
    pub(crate) fn signal(self, signal: Signal) {
        let _ = kill(Pid::from_raw(self.0), signal);
    }

    /// Empty if the process is gone.
    fn status(self, name: &str) -> String {
        let status = fs::read(format!("/proc/{}/status", self.0)).unwrap_or_default();
        let status = String::from_utf8_lossy(&status);
        status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim().into()
    }

    /// The PID that redismutex sees.
    pub(crate) fn inner_pid(self) -> String {
        self.status("NSpid:").split_whitespace().last().unwrap().to_owned()
    }

    /// Whether the process has ended, or has a fatal signal that it has had no time to obey.
    pub(crate) fn has_its_signal(self) -> bool {
        let pending = u64::from_str_radix(&self.status("ShdPnd:"), 16).unwrap_or(0);
        let fatal = 1 << (Signal::SIGTERM as u8 - 1) | 1 << (Signal::SIGKILL as u8 - 1);
        pending & fatal != 0 || !self.status("State:").starts_with(['R', 'S', 'D', 'T'])
    }
}

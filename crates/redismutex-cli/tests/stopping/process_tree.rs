//! After a loss, the job has its signal in time on a busy host, and no descendant is left.

use crate::support::{Running, binary, is_ending};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::proxy::Direction;
use redismutex_testkit::{PATIENCE, Proxy, Server, eventually};
use std::io::{self, BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};

/// Two loops that always have a fresh child, and never more than a few. Like every process of
/// these tests they end by themselves, but the children only after `PATIENCE`.
const FORK_LOOPS: &str = "for _ in 1 2; do (i=0; while [ $((i+=1)) -le 5000 ]; do
    sleep 70 & kill $last 2>/dev/null; last=$!; [ $i = 20 ] && echo forking; done) & done; wait";
const XARGS: &str = "echo forking; seq 400 | xargs -P 400 -I N sleep 70";
/// Each process forks the next and exits, so the work is always an orphan with a new PID.
const RELAY: &str = r#"export R='if [ $0 -gt 0 ]; then sh -c "$R" $(($0-1)) & else sleep 70; fi'
    sh -c "$R" 3000; echo forking; sleep 70"#;

/// Ways to lose the lock while `$JOB` runs. A command line with `exec` is ended by kill -9.
const LOSSES: [&str; 7] = [
    r#"redismutex run --max-hold 300ms --on-lost kill $K -c "$JOB""#,
    r#"redismutex run --max-hold 300ms --kill-after 70 $K -c "$JOB""#,
    r#"redismutex once --every 1h --max-hold 300ms --on-lost kill $K -c "$JOB""#,
    r#"exec redismutex run --kill-after 70 $K -c "$JOB""#,
    r#"exec redismutex lead --on-lost kill $K -c "$JOB""#,
    r#"eval "$(redismutex hold --max-hold 300ms $K)" || exit; sh -c "$JOB"; true"#,
    r#"eval "$(redismutex hold --max-hold 300ms $K)" || exit; eval "$JOB""#,
];

/// `WRAPPER... sh -c TEXT`, with the program on its PATH.
fn script(wrapper: &[&str], text: &str, url: &str) -> Command {
    let bin = binary().parent().unwrap();
    let mut command = Command::new("env");
    command.args(wrapper).args(["sh", "-c", text]).env("REDISMUTEX_URL", url);
    command.env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH").unwrap()));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command
}

/// The `LOSSES` after which a process of `job` is left.
fn losses_with_survivors(job: &str) -> Vec<&'static str> {
    let server = Server::start();
    let (mut shells, mut ends) = (Vec::new(), Vec::new());
    for (key, loss) in LOSSES.into_iter().enumerate() {
        let mut command = script(&["setsid"], loss, &server.url());
        command.env("K", key.to_string()).env("JOB", job).stdout(Stdio::piped());
        let mut shell = Running(command.spawn().unwrap());
        let mut output = BufReader::new(shell.0.stdout.take().unwrap());
        output.read_line(&mut String::new()).unwrap();
        if loss.starts_with("exec") {
            shell.0.kill().unwrap();
        }
        // Every descendant has the pipe as its standard output, so EOF means that none is left.
        let (sender, end) = mpsc::channel();
        thread::spawn(move || sender.send(io::copy(&mut output, &mut io::sink()).is_ok()));
        shells.push(shell);
        ends.push((loss, end, std::time::Instant::now() + PATIENCE));
    }
    let survives = |(loss, end, limit): (_, mpsc::Receiver<bool>, std::time::Instant)| {
        let left = limit.saturating_duration_since(std::time::Instant::now());
        end.recv_timeout(left).is_err().then_some(loss)
    };
    ends.into_iter().filter_map(survives).collect()
}

#[test]
fn loss_leaves_no_descendant_of_a_job_that_keeps_forking() {
    assert_eq!(losses_with_survivors(FORK_LOOPS), [""; 0]);
}

/// Scripts share a process group if one program starts them all, as `make -j` does.
#[test]
fn loss_of_hold_spares_what_another_script_forks_during_the_signals() {
    if !nix::unistd::Uid::effective().is_root() {
        return;
    }
    let (server, dir) = (Server::start(), tempfile::tempdir().unwrap());
    // The step outlasts TERM, so that `hold` goes on looking for its orphans.
    let holder = r#"eval "$(redismutex hold --expiry 70 k)" || exit
        sh -c 'trap "echo > told" TERM; echo $$ > step; while :; do sleep 0.05; done'
        true"#;
    let worker = "(until [ -e orphaned ]; do sleep 0.3; done; sleep 1; echo >> ended) &
        until [ -e leave ]; do sleep 0.3; done";
    let text = r#"sh -c "$HOLDER" & until [ -s step ]; do sleep 0.02; done
        for process in /proc/[0-9]*; do
            grep -qs lock-holder $process/comm && holder=${process#/proc/}
        done
        for round in $(seq 300); do
            sh -c "$WORKER" & [ $round = 5 ] && kill $holder; [ -e told ] && break
        done
        until [ -e told ]; do sleep 0.02; done; sleep 0.5; echo > leave; sleep 0.5; echo > orphaned
        until [ "$(cat ended | wc -l)" = $round ]; do sleep 0.1; done; echo > spared
        sleep 70"#;
    let container = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child"];
    // PID 1 adopts the orphans, and must be outside the scripts' group.
    let mut command = script(&container, r#"setsid sh -c "$SCRIPTS"; true"#, &server.url());
    command.env("SCRIPTS", text);
    command.env("HOLDER", holder).env("WORKER", worker).current_dir(&dir);
    let _container = Running(command.spawn().unwrap());
    eventually(|| dir.path().join("spared").exists());
}

#[test]
#[ignore = "forks thousands of processes: cargo xtask slow chaos --busy-host"]
fn loss_leaves_no_descendant_of_wide_trees_and_relays() {
    for job in [XARGS, RELAY] {
        assert_eq!(losses_with_survivors(job), [""; 0], "{job}");
    }
}

/// In a private /proc, the `stat` of an unrelated process is a pipe without a writer. That stands
/// for a host of any size: a program that reads all of /proc before its first signal blocks there.
fn assert_signalled_without_a_search(holder: &str) {
    if !nix::unistd::Uid::effective().is_root() {
        return;
    }
    let (server, dir) = (Server::start(), tempfile::tempdir().unwrap());
    let job = "trap 'echo > told' TERM; mount --bind pipe /proc/$IDLE/stat &&
               sh -c 'echo > up; exec sleep 70'";
    let text = r#"mkfifo pipe; sleep 70 & IDLE=$! sh -c "$HOLDER"; wait"#;
    let container = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child", "setsid"];
    let mut command = script(&container, text, &server.url());
    command.env("HOLDER", holder).env("JOB", job).current_dir(&dir);
    let _container = Running(command.spawn().unwrap());
    eventually(|| dir.path().join("up").exists());
    assert!(server.admin().del("k"));
    eventually(|| dir.path().join("told").exists());
}

#[test]
fn run_signals_its_command_before_it_reads_other_processes() {
    assert_signalled_without_a_search(r#"redismutex run --expiry 9 k -c "$JOB""#);
}

#[test]
fn hold_signals_its_step_before_it_reads_other_processes() {
    assert_signalled_without_a_search(
        r#"eval "$(redismutex hold --expiry 9 k)" || exit; sh -c "$JOB"; true"#,
    );
}

#[test]
#[ignore = "starts 1 500 idle and 16 busy processes: cargo xtask slow chaos --busy-host"]
fn job_has_its_signal_before_the_next_grant_on_a_busy_host() {
    const ONE_CORE: [&str; 3] = ["taskset", "-c", "0"];
    const HOLDERS: [(&str, &str); 2] = [
        ("run", r#"exec redismutex run --expiry 4 $K -c "$JOB""#),
        ("hold", r#"eval "$(redismutex hold --expiry 4 $K)" || exit; sh -c "$JOB"; true"#),
    ];
    let count = std::env::var("LOSSES").map_or(20, |count| count.parse().unwrap());
    let (server, dir) = (Server::start(), tempfile::tempdir().unwrap());
    let start_holder = |(number, (name, text)): (usize, &(&str, &str))| {
        let (key, proxy) = (format!("{name}-{number}"), Proxy::start(server.address()));
        let mut command = script(&ONE_CORE, text, &proxy.bare_url());
        command.env("K", &key).env("JOB", "echo $$ > $K.tmp; mv $K.tmp $K; exec sleep 120");
        let shell = Running(command.current_dir(&dir).spawn().unwrap());
        eventually(|| dir.path().join(&key).exists());
        let job = fs::read_to_string(dir.path().join(&key)).unwrap().trim().to_owned();
        (key, proxy, job, shell)
    };
    let idle = || Running(Command::new("sleep").arg("180").spawn().unwrap());
    let busy =
        || Running(script(&ONE_CORE, "ulimit -t 5; while :; do :; done", "").spawn().unwrap());
    let holders = HOLDERS.iter().cycle().take(2 * count).enumerate();
    let holders: Vec<_> = holders.map(start_holder).collect();
    let _idle: Vec<_> = std::iter::repeat_with(idle).take(1500).collect();
    let _busy: Vec<_> = std::iter::repeat_with(busy).take(16).collect();
    let next = &RedisMutex::builder(server.bare_url()).block_time(PATIENCE).connect().unwrap();
    let late: Vec<_> = thread::scope(|scope| {
        let mut losses = Vec::new();
        for (key, proxy, job, _) in &holders {
            thread::sleep(Duration::from_millis(300));
            assert!(!has_its_signal(job), "{key} was lost before its link was cut");
            proxy.blackhole(Direction::Both);
            losses.push(scope.spawn(move || {
                let _guard = next.acquire(key).unwrap();
                (!has_its_signal(job)).then_some(key)
            }));
        }
        losses.into_iter().filter_map(|loss| loss.join().unwrap()).collect()
    });
    println!("{} of {} jobs had their signal in time", 2 * count - late.len(), 2 * count);
    assert!(late.is_empty(), "still at work at the next grant: {late:?}");
}

fn has_its_signal(pid: &str) -> bool {
    is_ending(&fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default())
}

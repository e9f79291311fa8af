//! Hosts with networks, processes and clocks of their own, which all have the same line of `once`.
//!
//! A world of namespaces: it begins with one process and ends with it, even if the test is killed.
//! In it are a server, and hosts behind cables. Some are an hour ahead, some were switched on
//! yesterday. Runners are killed, hosts lose their power or their network, the server is restarted.

#![cfg(target_os = "linux")]

mod judge;

use crate::support::{becomes_true, binary};
use judge::Notes;
use redismutex_testkit::Server;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, SystemTime};

const PERIOD: Duration = Duration::from_millis(500);
/// By how much the wall clock of each host is wrong, and for how many seconds it has been running.
const HOSTS: [(&str, &str); 3] = [("+1h", "7"), ("-90s", "86400"), ("+3d", "4000000")];
/// In the process that is the world: how many periods it lasts.
const PERIODS: &str = "REDISMUTEX_TEST_PERIODS";
/// What a host runs.
const HOST: &str = include_str!("host.sh");

#[test]
fn once_runs_once_in_each_period_on_hosts_with_wrong_clocks() {
    create_world(14);
}

#[test]
#[ignore = "takes two minutes: cargo xtask slow chaos"]
fn once_runs_once_per_period_on_hosts_with_wrong_clocks() {
    create_world(200);
}

/// A process that is the first in namespaces of its own, and ends with this one.
fn isolated(program: &Path) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "unshare"]);
    command.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    command.arg(program);
    command
}

fn create_world(periods: usize) {
    if let Some(missing) = missing() {
        let sentence =
            format!("NOT TESTED: hosts with networks and clocks of their own: {missing}\n");
        assert!(std::env::var_os("CI").is_none(), "{sentence}");
        // Past the harness, which shows what a test prints only if it fails.
        let _ = std::io::Write::write_all(&mut std::io::stderr(), sentence.as_bytes());
        return;
    }
    let mut world = isolated(&std::env::current_exe().unwrap());
    world.args(["hosts::world", "--exact", "--include-ignored", "--nocapture"]);
    let ended = world.env(PERIODS, periods.to_string()).output().unwrap();
    let (out, err) = (&ended.stdout, &ended.stderr);
    print!("{}{}", String::from_utf8_lossy(out), String::from_utf8_lossy(err));
    assert!(ended.status.success(), "see above");
}

/// What this machine lacks for it.
fn missing() -> Option<String> {
    let works = |command: &mut Command| {
        let done = command.stdin(Stdio::null()).output();
        done.is_ok_and(|done| done.status.success())
    };
    let tools: [(&str, &[&str]); 3] = [
        ("ip (iproute2)", &["ip", "-Version"]),
        ("faketime", &["faketime", "-f", "+1h", "true"]),
        ("flock", &["flock", "--version"]),
    ];
    let lacks = tools.iter().find(|(_, line)| !works(Command::new(line[0]).args(&line[1..])));
    if let Some((name, _)) = lacks {
        return Some(format!("{name} is not installed"));
    }
    let may = works(isolated("ip".as_ref()).args(["netns", "list"]));
    (!may).then(|| "this user may not create namespaces".to_owned())
}

#[test]
#[ignore = "runs in a process of its own"]
fn world() {
    let Ok(periods) = std::env::var(PERIODS) else { return };
    // Where `ip` keeps the names of networks.
    sh("mount -t tmpfs run /run && ip link set lo up");
    // libfaketime names a semaphore after its process id, and a killed process leaves it behind.
    // The ids of this namespace recur in each run, and `faketime` fails if its name is taken.
    sh("mount -t tmpfs shm /dev/shm");
    let addresses: Vec<String> = (0..HOSTS.len()).map(|at| format!("10.77.{at}.1")).collect();
    for (at, address) in addresses.iter().enumerate() {
        sh(&format!(
            "ip netns add net-{at} && ip link add cable-{at} type veth peer name eth0 netns net-{at}
             ip address add {address}/24 dev cable-{at} && ip link set cable-{at} up
             ip -n net-{at} address add 10.77.{at}.2/24 dev eth0 && ip -n net-{at} link set eth0 up"
        ));
    }
    let bind = format!("127.0.0.1 {}", addresses.join(" "));
    let server = Server::builder().persist(true).arg("bind", bind).arg("protected-mode", "no");
    let server = server.start();
    let dir = tempfile::tempdir().unwrap();
    let notes = live(&server, dir.path(), periods.parse().unwrap());
    notes.judge();
}

/// Lets the hosts live for this many periods, and disturbs them.
fn live(server: &Server, dir: &Path, periods: usize) -> Notes {
    let clock =
        Command::new("faketime").args(["-f", "+1h", "printenv", "LD_PRELOAD"]).output().unwrap();
    assert!(clock.status.success(), "{clock:?}");
    let clock = String::from_utf8(clock.stdout).unwrap();
    let mut started = 0;
    let mut switch_on = |at: usize| {
        started += 1;
        let url = format!("redis://10.77.{at}.1:{}/0", server.port());
        let (wrong_by, running_for) = HOSTS[at];
        let mut host = Command::new("ip");
        host.args(["netns", "exec", &format!("net-{at}")]);
        host.args(["unshare", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        host.args(["--time", "--boottime", running_for, "--monotonic", running_for]);
        host.args(["bash", "-c", HOST, "host"]).arg(binary()).arg(url).arg(dir);
        host.env("HOST", format!("host-{at}-{started}")).env("CLOCK", clock.trim());
        host.env("FAKETIME", wrong_by).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        host.stdin(Stdio::null()).spawn().unwrap()
    };
    let mut hosts: Vec<Child> = (0..HOSTS.len()).map(&mut switch_on).collect();
    assert!(becomes_true(|| dir.join("runs").exists()), "no host runs anything");
    let mut notes = Notes::new(PERIOD);
    for period in 0..periods {
        sleep(PERIOD);
        let began = SystemTime::now();
        let at = period % HOSTS.len();
        // Between two of them is a calm period.
        let host = match period % 16 {
            1 => {
                sh("kill -9 $(pgrep -x redismutex) 2>/dev/null || true");
                None
            }
            5 => {
                switch_off(&mut hosts[at]);
                hosts[at] = switch_on(at);
                Some(at)
            }
            9 => {
                server.restart();
                None
            }
            13 => {
                sh(&format!("ip link set cable-{at} down; sleep 0.6; ip link set cable-{at} up"));
                Some(at)
            }
            _ => continue,
        };
        notes.disturbed(began, host);
    }
    let began = SystemTime::now();
    hosts.iter_mut().for_each(switch_off);
    notes.disturbed(began, None);
    notes.read(dir);
    notes
}

/// All that runs there ends at once, as when the power fails.
fn switch_off(host: &mut Child) {
    host.kill().unwrap();
    host.wait().unwrap();
}

fn sh(script: &str) {
    let status = Command::new("sh").args(["-ec", script]).status().unwrap();
    assert!(status.success(), "{script}");
}

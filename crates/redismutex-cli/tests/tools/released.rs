//! Flags, exit codes and `--json` fields of the last release stay (`compat/README.md`).
//!
//! With `REDISMUTEX_RECORD=1`, the test writes the record anew instead of checking it.

use crate::support::{call, client, plant_foreign_era, program_at, ran_once, young_server};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server, eventually};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

/// Calls whose exit code and JSON are recorded. `busy` has a holder, a waiter and a last run;
/// `pool` has two holders of three permits, and a waiter; `list` is no lock.
const CALLS: &[&str] = &[
    "run --json free true",
    "run --json free false",
    "run --json --min-hold 1 kept true",
    "run --json -n busy true",
    "run --json -n -E 42 busy true",
    "run --json -n --quiet-busy busy true",
    "run --json -w 1.6 busy true",
    "run --json --max-hold 0.3 free sleep 60",
    "run --json list true",
    "run --json free /dev/null",
    "run --json free /no/such/program",
    "run --no-such-flag free true",
    "run -n --url redis+unix:///no/such/socket free true",
    "once --json --every 3285d busy true",
    "lead --json free true",
    "ls --json busy",
    "inspect --json busy",
    "doctor --json",
    "wait -w 0.1 busy",
    "wait free",
    "run --json --min-hold 60 kept-for-long true",
    "run --json -n --shared busy true",
    "run --json --shared free true",
    "run --json -n --limit 3 pool true",
    "run --json --limit 3 --permits 2 free true",
    "run --limit 1 --permits 2 free true",
    "run --json -n --also busy free true",
    "run --json --also other free true",
    "once --json --every 3285d --max-late 1 late true",
    "once --every 1h --finish-run free true",
    // Tabs separate the fields of this calendar, because spaces separate the arguments.
    "once --json --cron 0/5\t*\t*\t*\t* stepped true",
    // `exited.signal` needs this call, because `--max-hold 0.3` may end before its command starts.
    "run --json free -c kill\t$$",
    // The help leaves out these spellings of flock's options.
    "run -o free true",
    "run --close free true",
    "run --nonblocking busy true",
    // An invisible character at the end of a key causes a warning.
    "run --json free\t true",
    "ls --json pool",
    "inspect --json pool",
    "pause --json",
    "release --force --yes kept-for-long",
    "release --force --yes free",
];

/// The same for a server in its failover pause, which the first call begins.
const CALLS_IN_PAUSE: &[&str] = &[
    "run --json -n paused true",
    "run --json -n --on-unavailable run paused true",
    "ls --json",
    "inspect --json paused",
    "wait -w 0.1 paused",
    "pause --json",
];

/// Each flag of a help text with its spellings, whether it takes a value, and its possible values.
fn add_flags(command: &str, help: &str, facts: &mut BTreeSet<String>) {
    let (mut flag, mut value) = ("", "");
    for line in help.lines() {
        let (text, indent) = (line.trim(), line.len() - line.trim_start().len());
        let spellings = if text.starts_with('-') && matches!(indent, 2 | 6) {
            // A flag with an optional value, as in `--flag[=<X>]`, still works without one.
            if let Some((bare, _)) = text.split_once("[=") {
                facts.insert(format!("{command} {bare}"));
            }
            value = if text.contains('<') { " VALUE" } else { "" };
            text
        } else if let Some((name, _)) = text.strip_prefix("- ").and_then(|it| it.split_once(':')) {
            facts.insert(format!("{command} {flag}: takes {name}"));
            continue;
        } else if text.starts_with("[alias") {
            text
        } else {
            continue;
        };
        for spelling in spellings.split([' ', ',', '[', ']']).filter(|it| it.starts_with('-')) {
            flag = spelling;
            facts.insert(format!("{command} {flag}{value}"));
        }
    }
}

/// The path and type of each field. A null is recorded without a type.
fn add_fields(path: &str, value: &Value, facts: &mut BTreeSet<String>) {
    facts.insert(path.to_owned());
    let kind = match value {
        Value::Object(fields) => {
            return fields
                .iter()
                .for_each(|(name, it)| add_fields(&format!("{path}.{name}"), it, facts));
        }
        Value::Array(items) => {
            return items.iter().for_each(|it| add_fields(&format!("{path}[]"), it, facts));
        }
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
    };
    facts.insert(format!("{path}: {kind}"));
}

/// Adds the fields of `line`, if it is JSON, and returns it.
fn add_event(line: &str, facts: &mut BTreeSet<String>) -> Option<Value> {
    let object: Value = serde_json::from_str(line).ok()?;
    add_fields(&format!("json {}", object["event"].as_str().unwrap()), &object, facts);
    Some(object)
}

fn add_calls(url: &str, prefix: &str, calls: &[&str], facts: &mut BTreeSet<String>) {
    for line in calls {
        let output = call(url, &line.split(' ').collect::<Vec<_>>());
        facts.insert(format!("{prefix}{line}: exits with {}", output.code));
        for line in output.stdout.lines().chain(output.stderr.lines()) {
            add_event(line, facts);
        }
    }
}

/// The events of a wait for `busy` that lasts until it has reported its place, on a slow host too.
fn add_interrupted_wait(url: &str, facts: &mut BTreeSet<String>) {
    let mut command = program_at(url, &["run", "--json", "-w", &PATIENCE.as_secs().to_string()]);
    let mut child = command.args(["busy", "true"]).stderr(Stdio::piped()).spawn().unwrap();
    for line in BufReader::new(child.stderr.take().unwrap()).lines() {
        if add_event(&line.unwrap(), facts).is_some_and(|event| event["place"].is_number()) {
            kill(Pid::from_raw(child.id().try_into().unwrap()), Signal::SIGTERM).unwrap();
        }
    }
    child.wait().unwrap();
}

fn interface() -> BTreeSet<String> {
    let (server, mut facts) = (Server::start(), BTreeSet::new());
    let url = server.url();
    let help = call(&url, &["--help"]).stdout;
    let commands = help.split("\n\n").find(|part| part.starts_with("Commands:")).unwrap();
    let commands = commands.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    for command in commands.filter(|name| !name.is_empty()) {
        add_flags(command, &call(&url, &["help", command]).stdout, &mut facts);
    }
    add_flags("redismutex", &help, &mut facts);

    server.admin().cmd(&["LPUSH", "list", "x"]);
    ran_once(&server, "busy", "report", 3);
    let [first, second] = ["first", "second"].map(|it| client(&server, it).with_expiry(LONG_LEASE));
    let semaphore = first.clone().with_limit(3);
    let guards = [
        first.acquire("busy").unwrap(),
        semaphore.acquire("pool").unwrap(),
        semaphore.with_permits(2).acquire("pool").unwrap(),
    ];
    std::thread::scope(|scope| {
        for (key, limit) in [("busy", None), ("pool", Some(3))] {
            // It waits while all calls run, each of which may be slow.
            let waiter = second.clone().with_limit(limit).with_block_time(10 * PATIENCE);
            scope.spawn(move || drop(waiter.acquire(key).unwrap()));
            eventually(|| first.inspect(key).unwrap().waiting == 1);
        }
        add_calls(&url, "", CALLS, &mut facts);
        add_interrupted_wait(&url, &mut facts);
        drop(guards);
    });

    let server = young_server();
    plant_foreign_era(&server, "redismutex:{0}:era");
    let url = format!("{}&longest_lease=1h", server.url());
    add_calls(&url, "in a pause, ", CALLS_IN_PAUSE, &mut facts);

    let server = young_server();
    let url = format!("{}&longest_lease=1h&after_restart=always_pause", server.url());
    add_calls(&url, "at a young server, ", CALLS_IN_PAUSE, &mut facts);
    facts
}

#[test]
fn the_released_interface_stays() {
    let facts = interface();
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compat/cli.txt");
    if std::env::var_os("REDISMUTEX_RECORD").is_some() {
        let lines: String = facts.iter().map(|fact| format!("{fact}\n")).collect();
        std::fs::write(&file, lines).unwrap();
    }
    let recorded = std::fs::read_to_string(&file).unwrap();
    assert!(!recorded.is_empty());
    let gone: Vec<_> = recorded.lines().filter(|fact| !facts.contains(*fact)).collect();
    assert!(gone.is_empty(), "in compat/cli.txt, and gone:\n{}", gone.join("\n"));
}

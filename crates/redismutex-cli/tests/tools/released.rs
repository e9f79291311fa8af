//! Flags, exit codes and `--json` fields only grow from release to release (`compat/README.md`).

use crate::common::{call, client, held, ran_once, until};
use redismutex_testkit::Server;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

/// Calls whose exit code and JSON are recorded. `busy` has a holder, a waiter and a last run;
/// `list` is no lock.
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
];

/// Each flag of a help text with its spellings, whether it takes a value, and its possible values.
fn add_flags(command: &str, help: &str, facts: &mut BTreeSet<String>) {
    let (mut flag, mut value) = ("", "");
    for line in help.lines() {
        let (text, indent) = (line.trim(), line.len() - line.trim_start().len());
        let spellings = if text.starts_with('-') && matches!(indent, 2 | 6) {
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

fn interface() -> BTreeSet<String> {
    let (server, mut facts) = (Server::start(), BTreeSet::new());
    let url = server.url();
    let help = call(&url, &["--help"]).out;
    let commands = help.split("\n\n").find(|part| part.starts_with("Commands:")).unwrap();
    let commands = commands.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    for command in commands.filter(|name| !name.is_empty()) {
        add_flags(command, &call(&url, &["help", command]).out, &mut facts);
    }
    add_flags("redismutex", &help, &mut facts);

    server.admin().cmd(&["LPUSH", "list", "x"]);
    ran_once(&server, "busy", "report", 3);
    let guard = held(&server, "busy", "first");
    std::thread::scope(|scope| {
        let waiter = client(&server, "second").with_block_time(std::time::Duration::from_secs(120));
        scope.spawn(move || drop(waiter.acquire("busy").unwrap()));
        until("it waits", || call(&url, &["inspect", "busy"]).out.contains("second"));
        for line in CALLS {
            let output = call(&url, &line.split(' ').collect::<Vec<_>>());
            facts.insert(format!("{line}: exits with {}", output.code));
            let lines = output.out.lines().chain(output.err.lines());
            for object in lines.filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
                add_fields(
                    &format!("json {}", object["event"].as_str().unwrap()),
                    &object,
                    &mut facts,
                );
            }
        }
        guard.release().unwrap();
    });
    facts
}

#[test]
fn the_released_interface_stays() {
    let facts = interface();
    if let Some(folder) = std::env::var_os("REDISMUTEX_RECORD") {
        let lines: String = facts.iter().map(|fact| format!("{fact}\n")).collect();
        std::fs::write(Path::new(&folder).join("cli.txt"), lines).unwrap();
    }
    let compat = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compat");
    let releases = std::fs::read_dir(compat).unwrap().map(|it| it.unwrap().path().join("cli.txt"));
    let recorded: String = releases.filter_map(|file| std::fs::read_to_string(file).ok()).collect();
    assert!(!recorded.is_empty());
    let gone: Vec<_> = recorded.lines().filter(|fact| !facts.contains(*fact)).collect();
    assert!(gone.is_empty(), "released, and gone:\n{}", gone.join("\n"));
}

//! `--help`, the manual pages and the shell completions, and that the manual agrees with them.

use crate::support::{CommandOutput, binary, call, document, guide, held, program_at};
use std::path::Path;
use std::process::{Command, Stdio};

pub(crate) const COMMANDS: [&str; 15] = [
    "run",
    "lead",
    "once",
    "hold",
    "ls",
    "inspect",
    "wait",
    "release",
    "pause",
    "doctor",
    "top",
    "exporter",
    "local",
    "completions",
    "man",
];
const NO_URL: &str = "";

pub(crate) fn there(command: &str) -> bool {
    cfg!(feature = "top") || command != "top"
}

/// Set UPDATE=1 to write the files anew.
#[test]
fn help_equals_the_committed_file() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/help");
    let mut stale = Vec::new();
    for command in COMMANDS.into_iter().filter(|command| there(command)).chain(["redismutex"]) {
        let args: &[&str] =
            if command == "redismutex" { &["--help"] } else { &[command, "--help"] };
        let help = call(NO_URL, args);
        assert_eq!((help.code, &*help.stderr), (0, ""), "{command}");
        let file = dir.join(format!("{command}.txt"));
        if std::env::var_os("UPDATE").is_some_and(|update| update == "1") {
            std::fs::write(&file, &help.stdout).unwrap();
        }
        let is_overview = command == "redismutex" && !cfg!(feature = "top");
        if !is_overview && std::fs::read_to_string(&file).unwrap_or_default() != help.stdout {
            stale.push(file);
        }
    }
    assert!(stale.is_empty(), "help has changed; if it should: UPDATE=1. {stale:?}");
}

#[test]
fn short_help_has_every_option_on_one_line() {
    fn option(line: &str) -> Option<&str> {
        // clap indents a name by at most six columns, and the lines of its description further.
        let is_row = line.starts_with("  -") || line.starts_with("      --");
        line.split_whitespace().find(|word| is_row && word.starts_with("--"))
    }
    for command in ["run", "once", "lead", "hold"] {
        let [short, long] = ["-h", "--help"].map(|flag| call(NO_URL, &[command, flag]).stdout);
        let (_, rows) = short.split_once("\nOptions:\n").unwrap();
        let wrapped: Vec<&str> = rows.lines().filter(|line| line.starts_with("       ")).collect();
        assert!(wrapped.is_empty(), "{command}: {wrapped:#?}");
        let [in_short, in_long] =
            [&short, &long].map(|help| help.lines().filter_map(option).collect::<Vec<_>>());
        assert!(in_short.contains(&"--expiry"), "{short}");
        assert_eq!(in_short, in_long, "{command}");
    }
}

#[test]
fn the_exit_codes_stand_in_help_and_page_alike() {
    let help = call(NO_URL, &["run", "--help"]).stdout;
    let page = call(NO_URL, &["man", "run"]).stdout;
    for code in ["69", "79", "126", "127", "128+N"] {
        assert!(help.contains(&format!("\n  {code}")), "{code} is not in the help");
        assert!(page.contains(&format!("\\fB{code}\\fR")), "{code} is not on the page");
    }
}

#[test]
fn the_guide_has_the_same_exit_codes() {
    let (guide, help) = (document("reference/errors.md"), call(NO_URL, &["--help"]).stdout);
    let (_, table) = help.split_once("Exit codes:\n").unwrap();
    for row in table.lines() {
        let (code, meaning) = row.trim().split_once("  ").unwrap();
        let start = format!("| {code} | ");
        let line = guide.lines().find(|line| line.starts_with(&start));
        let line = line.unwrap_or_else(|| panic!("{code} is not in the guide"));
        let row = format!("{start}{} |", meaning.trim());
        assert_eq!(line.replace('`', ""), row.replace('`', ""));
    }
}

#[test]
fn the_guide_names_no_option_that_is_not_there() {
    let mut helps = call(NO_URL, &["--help"]).stdout;
    for command in COMMANDS.into_iter().filter(|command| there(command)) {
        helps += &call(NO_URL, &[command, "--help"]).stdout;
    }
    let is_name = |c: char| c.is_ascii_lowercase() || c == '-';
    let pages = [
        "integrations/systemd-and-containers.md",
        "guides/once.md",
        "operations/incidents.md",
        "operations/maintenance.md",
        "operations/monitoring.md",
        "concepts/leases.md",
    ];
    let guide = guide() + &pages.map(document).concat();
    // Options of other programs.
    let others = [
        "systemctl",
        "cargo install",
        "cargo run",
        "COPY --from",
        "--init",
        "kubectl",
        "--graceful-timeout",
        "docker run",
        "[redis-server,",
        "--command",
    ];
    let foreign = |line: &str| others.iter().any(|other| line.contains(other));
    let ours = guide.lines().filter(|line| !foreign(line));
    for (line, at) in ours.flat_map(|line| line.match_indices("--").map(move |(at, _)| (line, at)))
    {
        let option: String = line[at..].chars().take_while(|c| is_name(*c)).collect();
        let is_option = option.len() > 3 && !line[..at].ends_with('-');
        assert!(!is_option || helps.contains(&option), "there is no {option}: {line}");
    }
}

/// cron looks in /usr/bin and /bin only, and systemd wants a path.
#[test]
fn cron_recipe_uses_an_absolute_path() {
    let text = document("guides/once.md");
    let line = text.lines().find(|line| line.contains(" * * * *  ")).unwrap();
    assert!(line.contains("/usr/local/bin/redismutex "), "{line}");
    let install = text.find("(../start/install.md#the-command-line)").unwrap();
    assert!(install < text.find("```cron").unwrap(), "how to get it comes first");
    let pipelines = document("guides/command-line.md");
    assert!(pipelines.contains("- run: cargo install"), "a new CI runner does not have it");
}

#[test]
fn there_is_a_page_for_each_command() {
    let dir = tempfile::tempdir().unwrap();
    let output = call(NO_URL, &["man", "--dir", dir.path().to_str().unwrap()]);
    assert_eq!(output.code, 0, "{output:?}");
    for command in COMMANDS.into_iter().filter(|command| there(command)) {
        let page =
            std::fs::read_to_string(dir.path().join(format!("redismutex-{command}.1"))).unwrap();
        assert_eq!(call(NO_URL, &["man", command]).stdout, page);
        assert!(page.contains(".SH SYNOPSIS") && page.contains("EXIT STATUS"), "{page}");
    }
    let whole = call(NO_URL, &["man"]).stdout;
    assert_eq!(std::fs::read_to_string(dir.path().join("redismutex.1")).unwrap(), whole);
    assert!(whole.contains("redismutex\\-ls") && whole.contains("REDISMUTEX_URL"), "{whole}");
    let doctor = call(NO_URL, &["man", "doctor"]).stdout;
    assert!(doctor.contains("REQUIREMENTS") && doctor.contains("noeviction"), "{doctor}");
    assert_eq!(call(NO_URL, &["man", "nonsense"]).code, 2);
}

#[test]
fn completions_are_what_their_shell_can_read() {
    for shell in ["bash", "zsh", "fish"] {
        let script = call(NO_URL, &["completions", shell]).stdout;
        assert!(script.contains("release") && script.contains("conflict-exit-code"), "{shell}");
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("script");
        std::fs::write(&file, script).unwrap();
        if !redismutex_testkit::is_installed(shell) {
            continue;
        }
        let read = Command::new(shell).arg("-n").arg(&file).stdin(Stdio::null()).output().unwrap();
        assert!(read.status.success(), "{shell}: {}", String::from_utf8_lossy(&read.stderr));
    }
}

/// The words that bash offers for the last of `line`.
fn offered(url: &str, line: &str) -> Vec<String> {
    // The bash 3.2 of macOS cannot `source` a pipe.
    let words = "eval \"$(redismutex completions bash)\"
        COMP_LINE=$1 COMP_POINT=${#1}
        # As readline does: a colon ends a word, too.
        read -ra COMP_WORDS <<<\"${1//:/ : }\"
        [[ $1 == *[\\ :] ]] && COMP_WORDS+=('')
        COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
        _redismutex_with_keys redismutex \"${COMP_WORDS[COMP_CWORD]}\" \"${COMP_WORDS[COMP_CWORD-1]}\"
        printf '%s\\n' \"${COMPREPLY[@]}\"";
    let mut bash = program_at(url, &[]);
    let bin = Path::new(bash.get_program()).parent().unwrap().display().to_string();
    bash = Command::new("bash");
    bash.args(["--norc", "-c", words, "bash", line]).env("REDISMUTEX_URL", url);
    bash.env("PATH", format!("{bin}:{}", std::env::var("PATH").unwrap()));
    let output: CommandOutput = bash.output().unwrap().into();
    assert_eq!(output.stderr, "", "{line}");
    output.stdout.lines().map(str::to_owned).collect()
}

#[test]
fn completions_offer_the_keys_of_locks() {
    let server = redismutex_testkit::Server::start();
    let url = server.url();
    let _locks = ["deploy/web", "app:one", "app:two"].map(|key| held(&server, key, "me"));
    assert_eq!(offered(&url, "redismutex inspect dep"), ["deploy/web"]);
    for command in ["run -n", "once --every 1h", "lead", "hold", "wait", "release --force"] {
        assert_eq!(
            offered(&url, &format!("redismutex {command} dep")),
            ["deploy/web"],
            "{command}"
        );
    }
    assert_eq!(offered(&url, "redismutex run -n app:"), ["one", "two"]);
    assert_eq!(offered(&url, "redismutex run -n app:t"), ["two"]);
    assert!(offered(&url, "redismutex release --fo").contains(&"--force".to_owned()));
    assert!(offered(&url, "redismutex run app -- redismute").contains(&"redismutex".to_owned()));
    assert!(offered(&url, "redismutex insp").contains(&"inspect".to_owned()));
}

/// As in a new account, where none of the directories is there.
#[test]
fn the_lines_of_the_guide_that_install_pages_work() {
    let guide = guide();
    let (_, section) = guide.split_once("## Completions and manual pages").unwrap();
    let (_, block) = section.split_once("```sh\n").unwrap();
    let script = block.split("```").next().unwrap();
    let home = tempfile::tempdir().unwrap();
    let bin = binary().parent().unwrap().display();
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).env("HOME", home.path()).env_remove("XDG_DATA_HOME");
    shell.env("PATH", format!("{bin}:{}", std::env::var("PATH").unwrap()));
    let output: CommandOutput = shell.output().unwrap().into();
    assert_eq!((output.code, &*output.stderr), (0, ""), "{script}");
    assert!(home.path().join(".local/share/man/man1/redismutex-run.1").exists());
    assert!(home.path().join(".local/share/bash-completion/completions/redismutex").exists());
}

#[test]
fn a_reader_that_goes_away_is_no_failure() {
    for args in [&["completions", "bash"][..], &["man"]] {
        let mut command = program_at(NO_URL, args);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        drop(child.stdout.take());
        let output: CommandOutput = child.wait_with_output().unwrap().into();
        assert_eq!((output.code, &*output.stderr), (0, ""), "{args:?}");
    }
}

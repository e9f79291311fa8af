//! What the program shows on a terminal of 80 columns and 24 lines.

use crate::support::{Bench, Terminal, held, program};

#[test]
fn help_begins_with_usage_and_examples() {
    for command in crate::help::COMMANDS.into_iter().filter(|it| crate::help::there(it)) {
        let help = program(&[command, "--help"]).env("COLUMNS", "80").output().unwrap().stdout;
        let help = String::from_utf8(help).unwrap();
        let screen = help.lines().take(24).collect::<Vec<_>>().join("\n");
        assert!(screen.contains("Usage:") && screen.contains("Examples:\n  redis"), "{screen}");
    }
}

#[test]
fn missing_server_gives_each_choice_a_line() {
    for args in [&["ls"][..], &["run", "k", "true"], &["hold", "--pid", "0", "k"]] {
        let mut command = program(args);
        let ended = command.env_remove("REDISMUTEX_URL").env_remove("REDIS_URL").output().unwrap();
        let said = String::from_utf8(ended.stderr).unwrap();
        assert!(said.starts_with("redismutex: which server? Choose one:\n  --url "), "{said}");
    }
}

#[test]
fn waiting_line_keeps_the_hold_time() {
    let (bench, key) = (Bench::new("narrow"), "deploy/production");
    let _guard = held(&bench.server, key, "build-server-17.internal:31337 deploy.sh");
    let terminal = Terminal::with_columns(&bench.program(&["run", key, "true"]), 80);
    terminal.shows("\x1b[0m");
    let shown = terminal.shown();
    let line = shown.split_once("\x1b[2m").unwrap().1.split_once("\x1b[0m").unwrap().0;
    assert!(line.chars().count() <= 80 && line.contains("… for ") && line.ends_with('s'), "{line}");
}

#[test]
fn doctor_wraps_between_words_and_gives_an_ok_one_line() {
    let bench = Bench::new("narrow");
    // A pseudo-terminal without a window size reports 0 columns.
    for columns in [80, 0] {
        let terminal = Terminal::with_columns(&bench.program(&["doctor", "--all"]), columns);
        terminal.shows("\nLocks work");
        let shown = terminal.shown();
        assert!(shown.lines().all(|line| line.chars().count() <= 80), "{shown}");
        assert!(shown.contains(&bench.server.bare_url()), "{shown}");
        for (line, next) in shown.lines().zip(shown.lines().skip(1)) {
            let is_wrapped = next.starts_with(' ');
            assert!(!line.starts_with("ok ") || !is_wrapped, "{shown}");
        }
    }
}

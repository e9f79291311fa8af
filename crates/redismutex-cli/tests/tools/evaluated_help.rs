//! A key that looks like an option makes `eval "$(redismutex hold "$1")"` evaluate the help.

use crate::support::{Bench, call, guide, installed, output, program, read, script};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

/// The command lines whose output a script with `hold` may come to evaluate.
const LINES: [&str; 11] = [
    "hold -n --help",
    "hold -n -h",
    "hold -hourly",
    "hold --version",
    "hold -V",
    "help hold",
    "--help hold k",
    "-h hold k",
    "release --help",
    "release -h",
    "help release",
];
/// The programs that the help names. Their stand-ins only record that they ran.
const PROGRAMS: [&str; 7] = ["redismutex", "sudo", "systemctl", "loginctl", "timeout", "ls", "run"];

fn ways_to_evaluate(shell: &str) -> &'static [&'static str] {
    match shell {
        "fish" => &["printf %s $TEXT | source", "eval (printf %s $TEXT)"],
        _ => &[r#"eval "$TEXT""#, r#"eval $(printf %s "$TEXT")"#, r#". "$FILE""#],
    }
}

#[test]
fn evaluated_help_fails_and_runs_nothing() {
    let [bin, work] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [log, file] = ["log", "text"].map(|name| bin.path().join(name));
    std::fs::write(&log, "").unwrap();
    for name in PROGRAMS {
        let path = bin.path().join(name);
        std::fs::write(&path, format!("#!/bin/sh\necho {name} \"$@\" >> {}\n", log.display()))
            .unwrap();
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    for line in LINES {
        let text = output(program(&line.split(' ').collect::<Vec<_>>())).stdout;
        std::fs::write(&file, &text).unwrap();
        for shell in installed(&["sh", "bash", "zsh", "fish"]) {
            let only_stand_ins = if shell == "fish" { "set PATH $BIN" } else { "PATH=$BIN" };
            for way in ways_to_evaluate(shell) {
                let mut command = Command::new(shell);
                command.args((shell == "fish").then_some("--no-config"));
                command.args(["-c", &format!("{only_stand_ins}; {way}")]).current_dir(&work);
                command.env("BIN", bin.path()).env("TEXT", &text).env("FILE", &file);
                let said = command.output().unwrap();
                let case = format!("{line} in {shell}: {way}");
                assert_eq!(read(&log), "", "{case}");
                assert_eq!(work.path().read_dir().unwrap().count(), 0, "{case}");
                assert!(!said.status.success(), "the script goes on without a lock: {case}");
            }
        }
    }
}

/// A syntax error may keep a shell from reaching a substitution, but that is only luck.
#[test]
fn help_of_hold_has_substitutions_only_in_single_quotes() {
    for flag in ["-h", "--help"] {
        let help = call("", &["hold", flag]).stdout;
        assert!(!help.contains('`'), "{help}");
        for (at, _) in help.match_indices("$(") {
            assert_eq!(help[..at].matches('\'').count(), 1, "{help}");
        }
    }
}

#[test]
fn evaluated_version_is_no_command() {
    let version = call("", &["--version"]).stdout;
    let words: Vec<_> = version.split_whitespace().collect();
    assert_eq!(words[0], "redismutex");
    call("", &words[1..]).code(2);
}

#[test]
fn recipes_of_the_guide_take_a_key_that_looks_like_an_option() {
    let guide = guide();
    let is_recipe = |code: &&str| code.contains("redismutex hold ") && code.contains("$KEY");
    let recipes: Vec<_> = guide.split('`').filter(is_recipe).collect();
    assert_eq!(recipes.len(), 5, "{recipes:?}");
    let bench = Bench::new("recipes");
    for recipe in recipes {
        let shell = if recipe.contains("| source") { "fish" } else { "sh" };
        let finds_shell = recipe.contains("--pid") || redismutex_testkit::has_procfs(recipe);
        if !finds_shell || !redismutex_testkit::is_installed(shell) {
            continue;
        }
        let recipe = recipe.replace("sudo ", "");
        let text = format!("{recipe}; echo $REDISMUTEX_KEY; redismutex release -- \"$KEY\"");
        let mut command = script(&bench, shell, &text);
        command.env("KEY", "--help").env("REDISMUTEX_URL", bench.url());
        output(command).code(0).stdout_is("--help\n");
    }
}

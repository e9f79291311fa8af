//! A string for `-c` that was written for bash.

use crate::support::{Bench, output, read, script};

#[test]
fn redirection_of_bash_is_refused_if_the_shell_lacks_it() {
    let bench = Bench::new("bashism");
    let lacks_it = output(script(&bench, "/bin/sh", "false &>/dev/null")).code == 0;
    for (command, line) in [
        (&["run"][..], "echo ran; true &> /dev/null"),
        (&["once", "--every", "1h"], "echo ran; true \"it's\" $# &>/dev/null"),
        (&["lead"], "echo ran; true&>/dev/null; wait"),
        (&["run"], "echo ran\n: \"$(true &>>/dev/null)\""),
    ] {
        let mut job = bench.program(&[command, &["-q", &bench.key, "-c", line]].concat());
        job.env("SHELL", "/bin/bash");
        match lacks_it {
            true => output(job).code(2).stdout_is("").stderr_has("lacks `&>`").stderr_has("2>&1"),
            false => output(job).stdout_is("ran\n"),
        };
    }
}

#[test]
fn same_characters_are_accepted_where_they_are_no_operator() {
    let bench = Bench::new("portable");
    for line in [
        "true 'job &> log'",
        "true \"job \\\" &> log\"",
        "true \\&>/dev/null",
        "true &&>/dev/null true",
        "true >/dev/null 2>&1 # not &>",
        "true <<END\njob &> log\nEND",
        "true \"$(echo \"job &> log\")\"",
    ] {
        let line = format!("echo ran >> {}; {line}", bench.file("log").display());
        output(bench.run_words(&["-q", &bench.key, "-c", &line])).code(0).stderr_is("");
        assert_eq!(read(&bench.file("log")), "ran\n", "{line}");
        std::fs::remove_file(bench.file("log")).unwrap();
    }
}

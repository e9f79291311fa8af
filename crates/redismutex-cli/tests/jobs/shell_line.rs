//! A string for `-c` that was written for bash.

use crate::support::{Bench, output, script};

#[test]
fn redirection_of_bash_causes_a_warning_if_the_shell_lacks_it() {
    let bench = Bench::new("bashism");
    let lacks_it = output(script(&bench, "/bin/sh", "false &>/dev/null")).code == 0;
    for (command, line) in [
        (&["run"][..], "true &> /dev/null"),
        (&["once", "--every", "1h"], "true \"it's\" $# &>>/dev/null"),
        (&["lead"], "true&>/dev/null; wait"),
    ] {
        let mut job = bench.program(&[command, &["-q", &bench.key, "-c", line]].concat());
        job.env("SHELL", "/bin/bash");
        let said = output(job);
        assert_eq!(said.stderr.contains("/bin/sh, which lacks `&>`"), lacks_it, "{said:?}");
    }
}

#[test]
fn same_characters_cause_no_warning_where_they_are_no_operator() {
    let bench = Bench::new("portable");
    for line in [
        "true 'job &> log'",
        "true \"job \\\" &> log\"",
        "true \\&>/dev/null",
        "true &&>/dev/null true",
        "true >/dev/null 2>&1 # not &>",
    ] {
        output(bench.run_words(&["-q", &bench.key, "-c", line])).code(0).stderr_is("");
    }
}

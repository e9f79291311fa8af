//! The same mistake has the same exit code, whichever command it is made with, and is told by the
//! option's name.

#![cfg(target_os = "linux")]

use crate::support::{Bench, ENDLESS, SHORT_LEASE, binary, output, program, script};

/// Every command that needs a server.
fn commands<'a>(options: &[&'a str]) -> Vec<Vec<&'a str>> {
    let commands: [(&str, &[&str]); 5] = [
        ("run", &["k", "true"]),
        ("ls", &[]),
        ("inspect", &["k"]),
        ("wait", &["k"]),
        ("doctor", &[]),
    ];
    commands.iter().map(|(name, rest)| [&[*name], options, rest].concat()).collect()
}

#[test]
fn wrong_url_gives_2_and_names_its_source() {
    for url in ["nonsense", "http://localhost", "redis://h:99999", "redis://h/x", "redis://h/0?x=1"]
    {
        for words in commands(&["--url", url]) {
            output(program(&words)).code(2).stderr_has("--url");
        }
        for name in ["REDISMUTEX_URL", "REDIS_URL"] {
            for words in commands(&[]) {
                let mut command = program(&words);
                command.env(name, url);
                output(command).code(2).stderr_has(name);
            }
        }
    }
}

#[test]
fn longest_lease_shortens_leases_of_no_chosen_length() {
    let bench = Bench::new("longest");
    let url = format!("{}&longest_lease={SHORT_LEASE}", bench.server.url());
    for words in commands(&["--url", &url]) {
        output(program(&words)).code(0);
    }
    for words in [&["run", "k", "true"][..], &["lead", "k", "true"], &["hold", "--pid", "0", "k"]] {
        let mut command = program(words);
        command.env("REDISMUTEX_URL", &url);
        output(command).code(0);
    }
    output(bench.program(&["release", "--force", "--yes", "k"])).code(0);
}

/// The command outlives several confirmations of its lease.
#[test]
fn expiry_beyond_longest_lease_is_accepted() {
    let bench = Bench::new("beyond");
    let url = format!("{}&longest_lease={SHORT_LEASE}", bench.server.url());
    let words = ["run", "--url", &url, "--expiry", "10m", "k", "sleep", SHORT_LEASE, "1s"];
    output(program(&words)).code(0).stderr_is("");
}

#[test]
fn file_that_cannot_be_used_gives_2_and_names_the_option() {
    let bench = Bench::new("files");
    let text = bench.file("text");
    std::fs::write(&text, "no certificate").unwrap();
    let text = text.to_str().unwrap();
    for (options, named) in [
        (&["--password-file", "/no/such"][..], "--password-file /no/such"),
        (&["--ca-file", "/no/such"], "--ca-file /no/such"),
        (&["--ca-file", text], "--ca-file"),
        (&["--cert-file", "/no/such", "--key-file", text], "--cert-file /no/such"),
        (&["--cert-file", text], "--key-file"),
        (&["--password-file", "/"], "--password-file /: it is a directory"),
    ] {
        for words in commands(options) {
            output(bench.program(&words)).code(2).stderr_has(named);
        }
    }
}

#[test]
fn certificates_without_encryption_give_2_and_name_the_option() {
    let bench = Bench::new("plain");
    let file = bench.file("ca.pem");
    std::fs::write(&file, "-----BEGIN CERTIFICATE-----\n-----END CERTIFICATE-----\n").unwrap();
    for words in commands(&["--ca-file", file.to_str().unwrap()]) {
        let said = output(bench.program(&words)).code(2);
        said.stderr_has("--ca-file").stderr_has("rediss://");
    }
}

#[test]
fn server_that_cannot_be_reached_gives_69() {
    for url in
        ["redis://127.0.0.1:1/0", "redis+unix:///no/such.sock", "redis://no-such-host.invalid/0"]
    {
        for words in commands(&["--url", url]) {
            let said = output(program(&words)).code(69);
            assert!(
                !format!("{}{}", said.stdout, said.stderr).contains("about the lock"),
                "{said:?}"
            );
        }
    }
}

#[test]
fn server_that_refuses_gives_70() {
    let bench = Bench::new("refused");
    let file = bench.file("password");
    std::fs::write(&file, "wrong").unwrap();
    let url = bench.server.url().replace("redis://", "redis://somebody@");
    for words in commands(&["--url", &url, "--password-file", file.to_str().unwrap()]) {
        output(program(&words)).code(70);
    }
    bench.server.admin().cmd(&["LPUSH", "k", "x"]);
    for words in [&["run", "k", "true"][..], &["inspect", "k"], &["wait", "k"]] {
        output(bench.program(words)).code(70);
    }
}

#[test]
fn run_that_would_wait_for_itself_gives_2() {
    let bench = Bench::new("nested");
    let (bin, key) = (binary().display(), &bench.key);
    let direct = format!("{bin} run {key} true");
    let between = format!("{bin} run other -- {bin} run -w {ENDLESS} {key} true");
    let wait = format!("{bin} wait -w {ENDLESS} {key}");
    for script in [direct, between, wait] {
        output(bench.run(&[], &["sh", "-c", &script])).code(2).stderr_has("wait for itself");
    }
    // `hold` tells its token, too.
    let held = format!("eval \"$({bin} hold {key})\"; {bin} run -w {ENDLESS} {key} true");
    output(script(&bench, "sh", &held)).code(2).stderr_has("wait for itself");
    // One that does not wait is told that it is busy; another key is another lock.
    let others = format!(
        "{bin} run -n {key} true; echo $?; {bin} wait -w 0 {key}; echo $?; {bin} run other echo in"
    );
    output(bench.run(&[], &["sh", "-c", &others])).code(0).stdout_is("1\n1\nin\n");
}

#[test]
fn options_are_understood_between_key_and_command() {
    let bench = Bench::new("between");
    let said = |words: &[&str]| output(bench.program(words));
    for options in [&["-w600"][..], &["-w=600"], &["-vw600"], &["-E75"], &["--wait=600"]] {
        let words = [&["run", "k"], options, &["--", "echo", "-w5"]].concat();
        said(&words).code(0).stdout_is("-w5\n");
    }
    said(&["run", "k", "--wiat", "5", "true"]).code(2).stderr_has("--wiat");
    // A key that begins with a dash stands behind `--`, and the command may have its own.
    said(&["run", "--", "-k", "--", "echo", "--"]).code(0).stdout_is("--\n");
    said(&["run", "--", "-k", "echo", "--"]).code(0).stdout_is("--\n");
}

#[test]
fn time_beside_watch_is_taken_for_no_pattern() {
    let bench = Bench::new("watch");
    output(bench.program(&["ls", "--watch", "2"])).code(2).stderr_has("--watch=2");
}

#[test]
fn release_names_both_ways_to_say_whose_lock() {
    let said = output(program(&["release", "k"])).code(2);
    said.stderr_has("--force").stderr_has("--value");
}

#[test]
fn release_says_how_to_delete_what_no_client_owns() {
    let bench = Bench::new("empty");
    bench.server.admin().cmd(&["SET", "k", ""]);
    output(bench.program(&["inspect", "k"])).code(0).stdout_has("none: it never ends");
    output(bench.program(&["release", "--force", "--yes", "k"])).code(70).stderr_has("with DEL");
}

#[test]
fn contradicting_options_are_refused_before_the_command_runs() {
    let bench = Bench::new("contrary");
    let contrary: [&[&str]; 4] = [
        &["--min-hold", "60s", "--max-hold", "5s"],
        &["--min-hold", "9999999d"],
        &["--wait", "9999999d"],
        &["--expiry", "9999999d"],
    ];
    for options in contrary {
        output(bench.run(options, &["echo", "ran"])).code(2).stdout_is("").stderr_has(options[0]);
    }
}

#[test]
fn a_wrong_password_is_told_from_an_unreachable_server() {
    let bench = Bench::new("wrong");
    let port = bench.server.port();
    let mut command = program(&["run", "k", "true"]);
    command.env("REDISMUTEX_URL", format!("redis://me:pw@127.0.0.1:{port}/0"));
    output(command).code(70);
    bench.server.admin().cmd(&["LPUSH", &bench.key, "x"]);
    output(bench.run(&[], &["true"])).code(70);
}

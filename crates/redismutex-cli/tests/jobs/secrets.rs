//! URLs and password files as people save them, and that their secrets stay secret.

#![cfg(target_os = "linux")]

use crate::support::{Bench, CommandOutput, SHORT_LEASE, binary, output, program, read};
use redismutex_testkit::Server;

const PASSWORD: &str = "S3cret";

fn with_url(url: &str, words: &[&str]) -> CommandOutput {
    let mut command = program(words);
    command.env("REDISMUTEX_URL", url);
    output(command)
}

#[track_caller]
fn without_secret(said: CommandOutput) -> CommandOutput {
    assert!(!format!("{said:?}").contains(PASSWORD), "{said:?}");
    said
}

/// A server that requires `password`, and its URL with `PASSWORD`.
fn protected(password: &str) -> (Server, String) {
    let server = Server::builder().arg("requirepass", format!("{password:?}")).start();
    let url = server.url().replace("redis://", &format!("redis://:{PASSWORD}@"));
    (server, url)
}

#[test]
fn nested_run_does_not_fall_through_to_another_server() {
    let ((_server, url), other) = (protected(PASSWORD), Server::start());
    let inner = format!("{} run --min-hold 1m b true", binary().display());
    let nested = |redis_url: &str, script: &str| {
        let mut command = program(&["run", "a", "--", "sh", "-c", script]);
        command.env("REDISMUTEX_URL", &url).env("REDIS_URL", redis_url);
        without_secret(output(command))
    };
    let deeper = format!("{} run --url {} c -- {inner}", binary().display(), other.url());
    for script in [&inner, &deeper] {
        nested(&other.url(), script).code(2).stderr_has("REDISMUTEX_URL").stderr_has("REDIS_URL");
        assert!(!other.admin().exists("b"));
    }
    nested("", &inner).code(2).stderr_has("--password-file");
    nested(&url, &inner).code(0);
}

#[test]
fn hooks_get_no_password() {
    let (bench, (_server, url)) = (Bench::new("hooks"), protected(PASSWORD));
    let file = bench.file("environment");
    let hook = format!("env > {}", file.display());
    with_url(&url, &["run", "--on-success", &hook, "k", "true"]).code(0);
    assert!(read(&file).contains("REDISMUTEX_KEY") && !read(&file).contains(PASSWORD));
}

#[test]
fn text_that_is_no_url_is_not_echoed() {
    for (url, remedy) in [
        ("127.0.0.1:1,password=S3cret,ssl=True", "rediss://:PASSWORD@HOST"),
        ("redis+cluster://127.0.0.1:1,password=S3cret", "rediss://:PASSWORD@HOST"),
        ("redis+sentinel://127.0.0.1:1/service;password=S3cret", "?password="),
        ("redis+unix:///no/such&password=S3cret", "?password="),
        ("rediss://127.0.0.1:1?ssl_ca_certs=/no/ca.pem,password=S3cret", "ssl_ca_certs"),
        ("sentinel://:S3cret@127.0.0.1:1;sentinel://:S3cret@127.0.0.1:2", "master_name"),
        ("S3cret", "redis://"),
    ] {
        without_secret(with_url(url, &["ls"])).code(2).stderr_has(remedy);
        without_secret(output(program(&["ls", "--url", url]))).code(2).stderr_has("--url");
    }
    let words = ["ls", "--url", "redis+unix://me:S3cret@/no/such"];
    without_secret(output(program(&words))).code(2).stderr_has("--password-file");
    let words = ["ls", "--password-file", PASSWORD];
    without_secret(with_url("redis://127.0.0.1:1", &words)).code(2).stderr_has("--password-file");
}

#[test]
fn misplaced_url_is_not_echoed() {
    let url = "redis://:S3cret@127.0.0.1:1";
    for words in [&[url][..], &["inspect", "k", url], &["run", "-w", url, "k", "true"]] {
        without_secret(output(program(words))).code(2);
    }
    let server = Server::start();
    without_secret(with_url(&server.url(), &["run", url, "true"])).code(2);
}

/// Command lines that are refused because of `word`.
fn lines_with(word: &str) -> [Vec<&str>; 8] {
    [
        vec!["doctor", word],
        vec![word],
        vec!["man", word],
        vec!["local", word],
        vec!["ls", "a", word],
        vec!["run", "-w", word, "k", "true"],
        vec!["once", "--cron", word, "k", "true"],
        vec!["once", "--cron", "@daily", "--tz", word, "k", "true"],
    ]
}

#[test]
fn usage_error_for_a_url_hints_at_the_option_and_hides_the_password() {
    let server = Server::start();
    for url in [
        "redis://127.0.0.1:1",
        "redis://:S3cret@127.0.0.1:1",
        "redis://:S3cret@127.0.0.1:1\r",
        "redis://127.0.0.1:1?pass%77ord=S3cret",
        "redis://:S3cret@127.0.0.1:1 redis://:S3cret@127.0.0.1:2",
        "127.0.0.1:1,password=S3cret",
    ] {
        for words in lines_with(url) {
            without_secret(with_url(&server.url(), &words)).code(2).stderr_has("--url");
        }
    }
}

#[test]
fn url_in_place_of_the_command_is_not_echoed() {
    let server = Server::start();
    without_secret(with_url(&server.url(), &["run", "k", "redis://:S3cret@127.0.0.1:1"])).code(127);
}

#[test]
fn usage_error_repeats_no_control_characters() {
    let server = Server::start();
    let word = "a\x1b[2J\r\u{202e}\nb";
    let (option, dir) = (format!("--{word}"), format!("/dev/null/{word}"));
    let others = [vec!["ls", &option], vec!["man", "--dir", &dir]];
    for words in lines_with(word).into_iter().chain(others) {
        let said = with_url(&server.url(), &words);
        assert!(said.code != 0 && !said.stderr.contains(['\x1b', '\r', '\u{202e}']), "{said:?}");
        assert!(!said.stderr.contains("\nb"), "{said:?}");
    }
}

#[test]
fn quotes_around_a_url_are_ignored() {
    let servers = [Server::start(), Server::start()];
    let [a, b] =
        servers.each_ref().map(|server| format!("{}&longest_lease={SHORT_LEASE}", server.url()));
    for url in [format!("\"{a}\""), format!("'{a}'\r"), format!("\u{feff}{a}")] {
        with_url(&url, &["run", "k", "true"]).code(0);
    }
    for urls in [format!("\"{a} {b}\""), format!("'{a}' '{b}'")] {
        with_url(&urls, &["inspect", "k"]).code(0);
    }
}

#[test]
fn password_file_is_read_however_it_was_saved() {
    let (bench, (server, _)) = (Bench::new("saved"), protected(PASSWORD));
    let file = bench.file("password");
    let run = |server: &Server, content: &[u8]| {
        std::fs::write(&file, content).unwrap();
        let words = ["run", "-n", "--password-file", file.to_str().unwrap(), "k", "true"];
        with_url(&server.url(), &words)
    };
    let utf16 = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        "\u{feff}S3cret\r\n".encode_utf16().flat_map(bytes).collect()
    };
    for text in ["\u{feff}S3cret", "S3cret \n", "S3cret\r\n\r\n", "\n\tS3cret\u{a0}"] {
        run(&server, text.as_bytes()).code(0);
    }
    run(&server, &utf16(u16::to_le_bytes)).code(0);
    run(&server, &utf16(u16::to_be_bytes)).code(0);
    without_secret(run(&server, b"S3cret\xe4")).code(2).stderr_has("UTF-8");
    run(&server, b"\n").code(70).stderr_has("password is empty");
    // The blank may be part of the password.
    run(&protected("S3cret ").0, b"S3cret \n").code(0);
}

#[test]
fn endless_files_are_refused() {
    // The limit makes a regression fail instead of using up the machine's memory.
    let script = "ulimit -v 1000000; exec \"$0\" ls --url rediss://127.0.0.1:1 \"$@\"";
    for options in [
        &["--password-file", "/dev/zero"][..],
        &["--ca-file", "/dev/zero"],
        &["--cert-file", "/dev/zero", "--key-file", "/dev/zero"],
        &["--url", "rediss://127.0.0.1:2?ssl_ca_certs=/dev/zero"],
    ] {
        let mut command = std::process::Command::new("sh");
        command.args(["-c", script]).arg(binary()).args(options);
        output(command).code(2).stderr_has("/dev/zero").stderr_has("larger than");
    }
}

#[test]
fn key_that_is_a_list_of_urls_with_passwords_is_refused_without_them() {
    let bench = crate::support::Bench::new("list");
    for list in [
        "redis://:hunter2@a redis://:hunter2@b",
        "redis://a,redis://b?password=hunter2",
        "\"redis://a\" \"redis://:hunter2@b\"",
        "redis://:hunter2@a/not-a-database",
        "redis://app:hunter2/more@a",
        "redis://a:6379,redis://app:hunter2@b",
        "redis://a/0&password=hunter2",
        "redis://:12/hunter2@a",
    ] {
        for words in
            [&["run", list, "true"][..], &["run", "--also", list, "k", "true"], &["inspect", list]]
        {
            let output = crate::support::call(&bench.url(), words).code(2);
            assert!(!format!("{output:?}").contains("hunter2"), "{output:?}");
        }
    }
    for key in [
        "redis://a?db=1 redis://b",
        "mail:joe@example.org",
        "redis://cache/warm@v2",
        "redis://cache:6379/warm@v2",
        "redis://[::1]/warm@v2",
        "redis://cache/user:joe@example.org",
        "redis://joe@cache/warm",
    ] {
        crate::support::call(&bench.url(), &["run", key, "true"]).code(0);
    }
}

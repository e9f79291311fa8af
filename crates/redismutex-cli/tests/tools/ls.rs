//! `ls`: which locks it lists, what it shows of them, and servers that it cannot reach.

use crate::support::{Terminal, call, client, held, json, program_at, ran_once, until, url_of};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server};
use std::io::{BufRead, BufReader, Read as _};
use std::path::Path;
use std::process::Stdio;
use std::thread;

#[test]
fn ls_tells_who_holds_what_and_how_many_wait() {
    let server = Server::start();
    let url = server.url();
    let nothing = call(&url, &["ls"]);
    assert_eq!((nothing.code, nothing.stdout.lines().count()), (0, 1), "{nothing:?}");

    let build = held(&server, "build", "web-1:7 make");
    let _odd = held(&server, "a}b {c}", "odd");
    drop(held(&server, "over", "gone"));
    assert!(!server.admin().keys_matching("*over*grant").is_empty(), "its fence is kept");
    thread::scope(|scope| {
        let waiter = scope.spawn(|| drop(client(&server, "second").acquire("build").unwrap()));
        until("somebody waits", || call(&url, &["ls"]).stdout.contains(" 1  "));
        let listed = call(&url, &["ls"]).code(0).stdout;
        let lines: Vec<&str> = listed.lines().collect();
        assert!(lines[0].starts_with("KEY") && lines[1].starts_with("a}b {c}"), "{listed}");
        assert!(lines[2].starts_with("build    web-1:7 make"), "{listed}");
        assert!(lines[2].ends_with(&build.fence().unwrap().to_string()), "{listed}");
        assert!(lines[2].split_whitespace().any(|word| word == "1"), "{listed}");
        assert_eq!(lines.len(), 3, "a lock that was released is none: {listed}");

        let lines = call(&url, &["ls", "--json"]).code(0).stdout;
        let second = json(lines.lines().nth(1).unwrap());
        assert_eq!(second["key"], "build");
        assert_eq!(second["label"], "web-1:7 make");
        assert_eq!(second["waiting"], 1);
        assert_eq!(second["fence"], build.fence().map(u64::from).unwrap());
        assert!(!lines.contains("over"), "{lines}");
        let left = u128::from(second["left_ms"].as_u64().unwrap());
        assert!((1..=LONG_LEASE.as_millis()).contains(&left), "{second}");
        build.release().unwrap();
        waiter.join().unwrap();
    });
}

#[test]
fn ls_with_a_pattern_shows_plain_clients_and_no_data() {
    let server = Server::start();
    let admin = server.admin();
    admin.cmd(&["SET", "jobs:plain", "token", "NX", "PX", "60000"]);
    admin.cmd(&["SET", "jobs:report", &"x".repeat(5000)]);
    admin.cmd(&["LPUSH", "jobs:list", "1"]);
    admin.cmd(&["SET", "other", "token"]);
    let _ours = held(&server, "jobs:ours", "me");

    let all = call(&server.url(), &["ls"]).code(0).stdout;
    assert!(all.contains("jobs:ours") && !all.contains("jobs:plain"), "{all}");
    let matching = call(&server.url(), &["ls", "jobs:*", "--json"]).code(0).stdout;
    let keys: Vec<_> = matching.lines().map(|line| json(line)["key"].to_string()).collect();
    assert_eq!(keys, ["\"jobs:ours\"", "\"jobs:plain\""]);
    assert!(!matching.contains("token"), "{matching}");
    call(&server.url(), &["ls", "jobs:p*"])
        .code(0)
        .stdout_has("jobs:plain")
        .stdout_has("another program");
    let eternal = call(&server.url(), &["ls", "oth*", "--json"]).code(0).stdout;
    assert!(json(&eternal)["key"] == "other" && !eternal.contains("token"), "{eternal}");
    let everything = call(&server.url(), &["ls", "*"]).code(0).stdout;
    assert!(!everything.contains("redismutex:{"), "companions are no locks: {everything}");
    assert!(everything.lines().any(|it| it.starts_with("other") && it.contains("forever")));
    assert_eq!(admin.info("commandstats", "cmdstat_keys"), None, "KEYS stops the server for all");
}

#[test]
fn ls_shows_the_last_runs_of_once() {
    let server = Server::start();
    for (key, code) in [("cron/report", 3), ("{eu}mail", 0)] {
        ran_once(&server, key, "web-1:7 send", code);
    }
    let url = server.url();
    for (args, keys) in [
        (&["ls"][..], &["cron/report", "{eu}mail"][..]),
        (&["ls", "cron/*"], &["cron/report"]),
        (&["ls", "*mail"], &["{eu}mail"]),
        (&["ls", "other*"], &[]),
    ] {
        let listed = call(&url, args).code(0).stdout;
        let runs: Vec<&str> = listed.lines().skip(3).collect();
        let shown: Vec<&str> = runs.iter().map(|it| it.split("  ").next().unwrap()).collect();
        assert_eq!(shown, keys, "{args:?}: {listed}");
        assert!(runs.iter().all(|it| it.contains("web-1:7 send") && it.contains(" ago ")));
    }
    let listed = call(&url, &["ls", "cron/*"]).code(0).stdout;
    let last: Vec<&str> = listed.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(last[last.len() - 2..], ["3", "1"], "exit code and tries: {listed}");
}

/// The marker of the finished task `id`, by the f-strings with which `MutexTask` names it.
fn finished_marker(id: &str) -> String {
    let file = "../../python/python/redismutex/_frameworks/celery_delivery.py";
    let source = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).unwrap();
    let f_string = |name: &str| {
        let (_, rest) = source.split_once(&format!("{name} = f\"")).expect(name);
        rest.split('"').next().unwrap()
    };
    let key = f_string("._marker").replace("{self._tag}", f_string("._tag"));
    let key = key.replace("{_digest(request.id)}", id).replace("{request.retries}", "0");
    assert!(!key.contains('{'), "this test does not know a field of {key}");
    key
}

#[test]
fn ls_folds_the_markers_of_finished_celery_tasks_only_on_a_terminal() {
    let server = Server::start();
    let url = server.url();
    let folded = [finished_marker("a1"), format!("shop:{}", finished_marker("b2"))];
    let _markers = folded.each_ref().map(|key| held(&server, key, "worker"));
    let line = "2 markers of finished Celery tasks are not shown: ls '*redismutex-finished:*'";
    // A list of nothing but markers is not reported as empty.
    Terminal::call(&url, &["ls"]).ends_with_line(0, line);

    let awaited = finished_marker("c3");
    let kept = ["tasks.send", "redismutex-running:d4:0", "redismutex-queued:e5", &awaited];
    let locks = kept.map(|key| held(&server, key, "worker"));
    thread::scope(|scope| {
        scope.spawn(|| drop(client(&server, "second").acquire(&awaited).unwrap()));
        let _locks = locks;
        until("somebody waits", || call(&url, &["ls"]).stdout.contains(" 1  "));
        let mut terminal = Terminal::call(&url, &["ls"]);
        terminal.ends_with_line(0, line);
        let shown = terminal.shown();
        assert!(kept.iter().all(|key| shown.contains(key)), "{shown}");
        assert!(!folded.iter().any(|key| shown.contains(key)), "{shown}");

        for args in [&["ls"][..], &["ls", "--json"]] {
            let piped = call(&url, args).code(0);
            assert!(folded.iter().all(|key| piped.stdout.contains(key)), "{piped:?}");
            assert!(!piped.stdout.contains("Celery") && piped.stderr.is_empty(), "{piped:?}");
        }
        for argument in [line.split('\'').nth(1).unwrap(), "--json"] {
            let terminal = Terminal::call(&url, &["ls", argument]);
            folded.iter().for_each(|key| terminal.shows(key));
        }
    });
}

#[test]
fn a_key_that_may_not_be_read_hides_no_others() {
    let server = Server::start();
    let _locks = [held(&server, "ours:a", "me"), held(&server, "theirs:b", "them")];
    let rules = ["~ours:*", "~redismutex:{*", "&*", "+@all"];
    let output = call(&url_of(&server, "half", &rules), &["ls"]);
    assert!(output.code == 0 && output.stdout.contains("ours:a"), "{output:?}");
    assert!(!output.stdout.contains("theirs:b"), "{output:?}");
    for plain in ["ours:1", "theirs:1"] {
        server.admin().cmd(&["SET", plain, "token", "PX", "600000"]);
    }
    let output =
        call(&url_of(&server, "half", &rules), &["ls", "*:1"]).code(0).stdout_has("ours:1");
    assert!(!output.stdout.contains("theirs:1"), "{output:?}");
    let blind = ["~redismutex:{*", "&*", "+@all"];
    let output = call(&url_of(&server, "blind", &blind), &["ls"]);
    assert!(output.code == 70 && output.stderr.contains("NOPERM"), "{output:?}");
}

#[test]
fn ls_finds_locks_among_many_other_keys() {
    let server = Server::start();
    let fill = "for i = 1, 5000 do redis.call('SET', 'data:' .. i, i) end";
    server.admin().cmd(&["EVAL", fill, "0"]);
    let _lock = held(&server, "needle", "me");
    let listed = call(&server.url(), &["ls"]).code(0).stdout;
    assert_eq!(listed.lines().count(), 2, "{listed}");
}

#[test]
fn ls_watches_until_nobody_reads() {
    let server = Server::start();
    let _lock = held(&server, "build", "me");
    let mut command = program_at(&server.url(), &["ls", "--watch=0.05", "--json"]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    for _ in 0..3 {
        assert_eq!(json(&lines.next().unwrap().unwrap())["key"], "build");
    }
    drop(lines);
    assert!(child.wait().unwrap().success());
    let mut said = String::new();
    child.stderr.take().unwrap().read_to_string(&mut said).unwrap();
    // A stall of the machine makes the list stale, which the command rightly says.
    assert!(said.lines().all(|line| line.ends_with("ago: the server does not answer")), "{said}");
}

#[test]
fn a_label_cannot_steer_the_terminal() {
    let server = Server::start();
    let _lock = held(&server, "build\u{1b}[2J", "\u{1b}]0;owned\u{7}");
    for args in [&["ls"][..], &["inspect", "build\u{1b}[2J"]] {
        let shown = call(&server.url(), args).code(0).stdout;
        assert!(shown.contains("owned") && !shown.contains(['\u{1b}', '\u{7}']), "{shown:?}");
    }
}

#[test]
fn a_server_that_is_not_there_is_code_69() {
    for args in [&["ls"][..], &["inspect", "k"], &["wait", "k"], &["doctor"]] {
        let output = call("redis://127.0.0.1:1", args);
        assert!(
            output.code == 69 && output.stderr.starts_with("redismutex: "),
            "{args:?}: {output:?}"
        );
    }
}

mod cluster {
    use super::*;

    #[test]
    fn ls_shows_the_other_shards_and_fails_if_one_is_dead() {
        let cluster = redismutex_testkit::Cluster::start();
        let mutex = redismutex::blocking::RedisMutex::connect(cluster.url()).unwrap();
        let key = cluster.key_at(&cluster.servers()[1]);
        let _guard = mutex.with_expiry(LONG_LEASE).with_block_time(PATIENCE).acquire(&key).unwrap();
        let dead = &cluster.servers()[0];
        dead.kill9();
        let output = call(&cluster.url(), &["ls"]);
        assert!(output.code == 69 && output.stdout.contains(&key), "{output:?}");
        assert!(output.stderr.contains("incomplete"), "{output:?}");
        assert!(output.stderr.contains(&dead.address().to_string()), "{output:?}");
    }
}

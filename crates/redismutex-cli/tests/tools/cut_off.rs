//! The commands at a primary behind one address whose replicas have fallen silent.

use crate::exporter::Exporter;
use crate::exporter_grants::becomes;
use crate::support::{
    CUT_RULE, CommandOutput, ERA_RULE, LEASES_RULE, LINEAGE_RULE, Logged, Terminal, acl_advice,
    call, client, json, keyspace, level, on_each_version, patience, program_at, row, until, url_of,
};
use redismutex_testkit::{Flavor, Proxy, Server};
use std::time::Duration;

const CUT: &str = "redismutex:{0}:cut";
const CAUSE: &str = "locks are stopped: the primary is cut off from 2 replicas";
const WAY_OUT: &str = "run `redismutex pause --end`";
const RISK: &str = "two primaries may grant the same lock";
const END: &[&str] = &["pause", "--end", "--yes"];
const TRY: &[&str] = &["run", "-n", "app:1", "true"];

fn with_two_replicas(flavor: Option<Flavor>) -> (Server, [Server; 2]) {
    let builder = || flavor.into_iter().fold(Server::builder(), |it, flavor| it.flavor(flavor));
    let primary = builder().start();
    let replicas = [(); 2].map(|()| builder().replica_of(&primary));
    (primary, replicas)
}

fn until_stopped(url: &str) {
    until("locks stop", || call(url, &["pause"]).stdout.contains(CAUSE));
}

/// Does what the primary does to silent replicas after `repl-timeout`.
fn drop_replicas(primary: &Server) {
    primary.admin().cmd(&["CLIENT", "KILL", "TYPE", "replica"]);
}

/// A primary of which only the cut record shows the stop.
fn stopped() -> Server {
    stopped_in(&[0])
}

fn in_database(url: &str, database: u32) -> String {
    url.replacen("/0", &format!("/{database}"), 1)
}

/// As [`stopped`], with a client in each of the `databases`.
fn stopped_in(databases: &[u32]) -> Server {
    let (primary, replicas) = with_two_replicas(None);
    let silent = replicas.each_ref().map(Server::pause);
    until_stopped(&primary.url());
    for database in databases {
        fails_in_stop(call(&in_database(&primary.url(), *database), TRY));
    }
    replicas.iter().for_each(Server::kill9);
    std::mem::forget(silent);
    drop_replicas(&primary);
    primary
}

#[track_caller]
fn fails_in_stop(output: CommandOutput) {
    assert!(!output.stdout.contains("ran"), "{output:?}");
    output.code(69).stderr_has(CAUSE).stderr_has(WAY_OUT);
}

fn without_cut(primary: &Server) -> String {
    let keys = [
        "~app:*",
        "~redismutex:{app:*",
        "~redismutex:{*}:app:*",
        ERA_RULE,
        LINEAGE_RULE,
        LEASES_RULE,
    ];
    url_of(primary, "app", &[&keys[..], &["&*", "+@all"]].concat())
}

#[test]
fn tools_show_the_stop_without_a_write_until_a_replica_returns() {
    on_each_version(|flavor| {
        let (primary, replicas) = with_two_replicas(Some(flavor));
        let url = primary.url();
        let exporter = Exporter::start(&url);
        let first = replicas[0].pause();
        becomes(&exporter, 1, "a replica is live");
        let _second = replicas[1].pause();
        becomes(&exporter, 0, "both replicas are silent");
        until_stopped(&url);
        let shown = call(&url, &["pause"]).code(1).stdout_has(WAY_OUT).stderr_is("");
        assert!(!shown.stdout.contains("no pause"), "{shown:?}");
        call(&url, &["ls"]).code(0).stderr_has(CAUSE).stderr_has(WAY_OUT);
        assert_eq!(keyspace(std::slice::from_ref(&primary)), [].into());
        fails_in_stop(call(&url, TRY));

        drop(first);
        becomes(&exporter, 1, "a replica has returned");
        call(&url, &["pause"]).code(0).stdout_has("no pause");
        call(&url, TRY).code(0);
    });
}

#[test]
fn tools_agree_with_the_cut_record_and_take_it_for_no_lock() {
    let primary = stopped();
    let url = primary.url();
    call(&url, &["pause", "--prove"]).code(1).stdout_has(CAUSE).stderr_has("no proof");
    let status = json(&call(&url, &["pause", "--json"]).code(1).stdout);
    assert!(status["state"] == "stopped" && status["cause"] == "cut_off", "{status}");
    assert!(status["stop"].as_str().unwrap().contains(WAY_OUT), "{status}");

    let doctor = call(&url, &["doctor"]).code(1);
    assert_eq!(level(&doctor, "replication"), "remedy");
    assert!([CAUSE, WAY_OUT].iter().all(|it| row(&doctor, "replication").contains(it)));
    for args in [&["ls", "--json"][..], &["ls", "--json", "*"], &["__keys"]] {
        let listed = call(&url, args).code(0);
        assert!(!listed.stdout.contains(CUT), "{listed:?}");
    }
    for parameter in ["acknowledged_by=0", "after_failover=grant_at_once"] {
        let url = format!("{url}&{parameter}");
        call(&url, &["pause"]).code(0);
        call(&url, &["run", "-n", "other", "true"]).code(0);
    }
}

#[test]
fn commands_fail_in_a_stop_unless_they_wait_for_its_end() {
    let primary = stopped();
    let url = primary.url();
    let own = std::process::id().to_string();
    for args in [
        &["run", "-n", "a", "echo", "ran"][..],
        &["run", "-w", "0.5", "b", "echo", "ran"],
        &["run", "-n", "--wait-out-pause", "c", "echo", "ran"],
        &["run", "-n", "--limit", "2", "d", "echo", "ran"],
        &["once", "-n", "--every", "1d", "e", "echo", "ran"],
        &["hold", "-n", "--pid", &own, "f"],
        &["wait", "-w", "0", "g"],
    ] {
        fails_in_stop(call(&url, args));
    }
    let waiting = [
        &["run", "-w", patience(), "h", "true"][..],
        // The run that failed above has not used up this period.
        &["once", "--every", "1d", "e", "sh", "-c", "echo it ran >&2"],
        &["wait", "i"],
    ];
    let mut waiting = waiting.map(|args| Logged::start(program_at(&url, args)));
    waiting.iter().for_each(|it| it.says(CAUSE));
    call(&url, END).code(0);
    waiting.iter_mut().for_each(|it| _ = it.end().code(0));
    waiting[1].says("it ran");
}

#[test]
fn tools_show_the_time_left_and_a_wait_does_not_log_each_change_of_it() {
    const TIME_LEFT: &str = "by themselves in 9m";
    let primary = stopped();
    let url = primary.url();
    primary.admin().cmd(&["PEXPIRE", CUT, "590000"]);
    let waiting = [&["run", "a", "true"][..], &["wait", "b"]];
    let waiting = waiting.map(|args| Logged::start(program_at(&url, args)));
    waiting.iter().for_each(|it| it.says(TIME_LEFT));
    for words in [&["pause"][..], &["pause", "--json"], &["doctor"]] {
        call(&url, words).code(1).stdout_has(TIME_LEFT);
    }
    call(&url, &["ls"]).stderr_has(TIME_LEFT);
    Logged::start(program_at(&url, &["exporter", "--listen", "127.0.0.1:0"])).says(TIME_LEFT);
    // The status of a wait is read once a second.
    std::thread::sleep(Duration::from_millis(2500));
    for mut job in waiting {
        let said = job.terminate();
        assert_eq!(said.stderr.matches(CAUSE).count(), 1, "{said:?}");
    }
}

#[test]
fn stop_is_ended_only_with_confirmation() {
    let primary = stopped();
    let url = primary.url();
    let before = keyspace(std::slice::from_ref(&primary));
    call(&url, &["pause", "--end"]).code(2).stderr_has(CAUSE).stderr_has(RISK);
    let mut terminal = Terminal::call(&url, &["pause", "--end"]);
    terminal.shows("End the stop?");
    terminal.press(b"n\n");
    terminal.ends(1);
    assert_eq!(keyspace(std::slice::from_ref(&primary)), before);

    call(&url, END).code(0).stdout_has("the stop is ended: new locks can be acquired");
    call(&url, &["pause"]).code(0);
    call(&url, &["doctor"]).code(0);
    call(&url, &["run", "-n", "app:2", "true"]).code(0);
}

#[test]
fn end_covers_each_database_with_locks_or_names_it() {
    let primary = stopped_in(&[0, 1, 2]);
    let (url, admin) = (primary.url(), primary.admin());
    let foreign = |words: &[&str]| {
        let script = "redis.call('SELECT', 5) return redis.call(unpack(ARGV))";
        admin.cmd(&[&["EVAL", script, "0"], words].concat())
    };
    foreign(&["SET", "cached", "page"]);

    let confined = url_of(&primary, "app", &["~*", "&*", "+@all", "-select"]);
    let said = call(&confined, END).code(0).stderr_has("databases 1, 2, 5");
    assert!(said.stdout.contains("new locks can be acquired in database 0"), "{said:?}");
    call(&url, TRY).code(0);
    fails_in_stop(call(&in_database(&url, 1), TRY));

    call(&in_database(&url, 2), END).code(0).stdout_has("databases 0, 1");
    for database in 0..3 {
        call(&in_database(&url, database), TRY).code(0);
    }
    assert_eq!(foreign(&["KEYS", "*"]).parts().len(), 1);
}

#[test]
fn end_of_a_pause_names_the_databases_that_keep_theirs() {
    let old = Server::start();
    let new = Server::replica_of(&old);
    new.promote();
    let (url, other) = (new.url(), in_database(&new.url(), 3));
    call(&other, TRY).code(69);
    call(&url, TRY).code(69);
    call(&url, END).code(0).stdout_has("in database 0").stderr_has("database 3");
    call(&url, TRY).code(0);
    call(&other, TRY).code(69);
}

#[test]
fn end_reaches_a_client_that_remembers_an_evicted_record() {
    let primary = stopped();
    let (url, mutex) = (primary.url(), client(&primary, "running"));
    assert!(mutex.try_acquire("first").unwrap_err().to_string().contains(CAUSE));
    primary.admin().cmd(&["DEL", CUT]);
    assert!(mutex.try_acquire("second").unwrap_err().to_string().contains(CAUSE));
    call(&url, &["pause"]).code(0);
    call(&url, &["pause", "--end"]).code(2).stderr_has(RISK);
    call(&url, END).code(0).stdout_has("Any stop of running clients is ended too");
    assert!(mutex.try_acquire("third").unwrap().is_some());
}

#[test]
fn user_without_the_cut_record_gets_locks_and_is_told_the_rule() {
    let (primary, replicas) = with_two_replicas(None);
    let url = without_cut(&primary);
    replicas.iter().for_each(|replica| _ = without_cut(replica));
    call(&url, TRY).code(0);
    let doctor = call(&url, &["doctor", "app:*"]).code(1);
    assert_eq!(acl_advice(&doctor, "app").concat(), [CUT_RULE]);
    assert!(row(&doctor, "cut").contains("a new process can miss the stop"), "{doctor:?}");
    for parameter in ["acknowledged_by=0", "after_restart=grant_at_once"] {
        let doctor = call(&format!("{url}&{parameter}"), &["doctor", "app:*"]);
        assert!(!doctor.stdout.contains(CUT), "{doctor:?}");
    }

    let _silent = replicas.each_ref().map(Server::pause);
    until_stopped(&url);
    call(&url, &["run", "-n", "app:2", "true"]).code(69).stderr_has(CUT_RULE);
    call(&url, END).code(70).stderr_has("could not end the stop").stderr_has(CUT_RULE);
    primary.admin().acl_setuser("app", &[CUT_RULE]);
    call(&url, END).code(0);
    call(&url, &["run", "-n", "app:3", "true"]).code(0);
}

#[test]
fn user_without_the_cut_record_ends_the_pause_of_a_promoted_replica() {
    let old = Server::start();
    let new = Server::replica_of(&old);
    new.promote();
    let url = without_cut(&new);
    call(&url, TRY).code(69);
    call(&url, END).code(0).stdout_has("the pause is ended").stderr_has(CUT_RULE);
    call(&url, TRY).code(0);
}

#[test]
fn run_sends_one_reading_and_none_without_a_backlog() {
    let primary = Server::start();
    let proxy = Proxy::start(primary.address());
    let readings = || {
        proxy.clear_log();
        call(&proxy.url(), TRY).code(0);
        proxy.log().iter().filter(|words| words.iter().any(|it| it == CUT.as_bytes())).count()
    };
    assert_eq!(readings(), 0);
    let _replica = Server::replica_of(&primary);
    // A stall of the host makes another reading due.
    until("it sends only one", || readings() == 1);
}

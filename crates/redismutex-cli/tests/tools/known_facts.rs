//! The tools state no guess as a fact, and their advice heeds the user's URL.

use crate::support::{Terminal, call, held, row, until_paused};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::{LONG_LEASE, Server};

#[test]
fn busy_lock_with_min_hold_may_have_a_finished_holder() {
    let server = Server::start();
    let job = ["run", "-n", "--min-hold", "10m", "k", "true"];
    call(&server.url(), &job).code(0);
    call(&server.url(), &job).code(1).stderr_has("With --min-hold, a holder may have finished");
    Terminal::call(&server.url(), &["inspect", "k"]).shows("has finished under --min-hold");
    let other_job = ["run", "-n", "k", "true"];
    call(&server.url(), &other_job).code(1).stderr_has("unless its holder still runs and renews");
}

#[test]
fn run_that_gives_up_on_a_dead_server_names_its_limit() {
    let server = Server::start();
    server.kill9();
    call(&server.url(), &["run", "k", "true"]).code(69).stderr_has("pass --wait-for-server");
    for asked in [&["-n"][..], &["--wait", "1"], &["--wait-for-server", "1"]] {
        let said = call(&server.url(), &[&["run"], asked, &["k", "true"]].concat()).code(69);
        assert!(!said.stderr.contains("--wait-for-server"), "{said:?}");
    }
}

#[test]
fn once_says_why_it_has_not_ended_with_its_command() {
    let server = Server::start();
    let freeze = format!("kill -STOP {}", server.pid());
    let words = ["once", "--every", "1000d", "--expiry", "60", "k", "-c", &freeze];
    let terminal = Terminal::call(&server.url(), &words);
    terminal.shows("the command has ended; waiting for Redis to record");
}

#[test]
fn ls_advises_no_access_to_the_keys_of_other_users() {
    let server = Server::start();
    let _foreign = held(&server, "other", "stranger");
    let rules = ["on", "nopass", "~app:*", "~redismutex:{app:*", "&*", "+@all"];
    server.admin().acl_setuser("app", &rules);
    let url = server.url().replace("redis://", "redis://app:any@");
    let said = call(&url, &["ls"]).code(70).stderr_has("NOPERM").stderr_has("'app:*'").stderr;
    assert!(!said.contains("allow this user"), "{said}");
    call(&url, &["ls", "app:*"]).code(0);
    let _own = held(&server, "app:own", "worker");
    call(&url, &["ls"]).code(0).stdout_has("app:own");
}

#[test]
fn holder_whose_record_is_denied_may_be_no_other_program() {
    let server = Server::start();
    let _guard = held(&server, "app:k", "worker");
    server.admin().acl_setuser("app", &["on", "nopass", "~app:*", "&*", "+@all"]);
    let url = server.url().replace("redis://", "redis://app:any@");
    for words in [&["ls"][..], &["inspect", "app:k"]] {
        Terminal::call(&url, words).shows("or this user's ACL hides");
    }
}

#[test]
fn denied_command_of_a_script_leads_to_doctor() {
    let server = Server::start();
    server.admin().cmd(&["ACL", "SETUSER", "default", "-set"]);
    call(&server.url(), &["run", "-n", "k", "true"]).code(70).stderr_has("`redismutex doctor");
    let said = call(&server.url(), &["doctor"]);
    assert!(row(&said, "fallback").contains("gets no lock at all"), "{said:?}");
}

#[test]
fn wait_that_has_shown_its_status_says_that_it_gives_up() {
    let server = Server::start();
    let _guard = held(&server, "k", "worker");
    let said = call(&server.url(), &["wait", "-w", "3", "k"]).code(1).stderr;
    assert_eq!(said.contains("waiting for lock"), said.contains("gave up after"), "{said}");
    assert_eq!(call(&server.url(), &["wait", "-q", "-w", "1.5", "k"]).code(1).stderr, "");
}

#[test]
fn time_of_a_long_run_may_include_an_outage() {
    let server = Server::start();
    call(&server.url(), &["once", "--every", "1000d", "k", "sleep", "2.1"]).code(0);
    for words in [&["ls"][..], &["inspect", "k"]] {
        Terminal::call(&server.url(), words).shows("an outage lengthens it");
    }
}

#[test]
fn few_records_are_not_blamed_for_a_full_server() {
    let server = Server::start();
    held(&server, "k", "worker").release().unwrap();
    server.admin().cmd(&["CONFIG", "SET", "maxmemory", "1"]);
    let said = call(&server.url(), &["doctor"]);
    assert!(!row(&said, "records").contains("fence_retention"), "{said:?}");
}

#[test]
fn doctor_explains_its_exit_code_outside_the_lines_that_scripts_read() {
    let server = Server::start();
    assert_eq!(call(&server.url(), &["doctor"]).code(0).stderr, "");
    server.admin().cmd(&["CONFIG", "SET", "maxmemory", "1gb"]);
    server.admin().cmd(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    call(&server.url(), &["doctor"]).code(1).stderr_has("1 error to remedy: eviction");
    assert_eq!(call(&server.url(), &["doctor", "--json"]).code(1).stderr, "");
}

#[test]
fn run_without_a_result_is_explained_outside_the_lines_that_scripts_read() {
    let server = Server::start();
    let mutex = RedisMutex::builder(server.url()).expiry(LONG_LEASE).connect().unwrap();
    let _turn = mutex.once("k", 10_000 * LONG_LEASE).unwrap();
    Terminal::call(&server.url(), &["inspect", "k"]).shows("its host may have died");
    server.admin().del("k");
    for words in [&["ls"][..], &["inspect", "k"]] {
        let for_script = call(&server.url(), words).stdout_has("died").stderr_has("no result");
        assert!(!for_script.stdout.contains("no result"), "{for_script:?}");
    }
    let terminal = Terminal::call(&server.url(), &["ls"]);
    terminal.shows("died?");
    terminal.shows("the run recorded no result");
}

#[test]
fn url_that_skips_a_pause_is_not_told_to_wait() {
    let server = Server::start();
    let mutex = RedisMutex::builder(server.url()).expiry(LONG_LEASE).connect().unwrap();
    mutex.acquire("k").unwrap().release().unwrap();
    server.restart_empty();
    until_paused(&mutex, "k");
    call(&server.url(), &["doctor"]).stdout_has("and wait").stdout_has("no test lock was tried");
    let skipping = server.url() + "&after_failover=grant_at_once";
    let said = call(&skipping, &["doctor"]).stdout_has("this URL skips the pause").stdout;
    assert!(!said.contains("and wait"), "{said}");
    call(&server.url(), &["pause"])
        .stdout_has("a longer lease can lengthen it")
        .stdout_has("or a failover");
    call(&skipping, &["pause"]).stdout_has("this URL skips the pause");
    call(&skipping, &["ls"]).stdout_has("paused for").stderr_has("this URL skips the pause");
    call(&skipping, &["inspect", "k"]).stderr_has("this URL skips the pause");
    call(&skipping, &["pause", "--prove"]).stderr_has("this URL skips the pause");
}

#[test]
fn doctor_promises_no_pause_to_a_user_without_info() {
    let server = Server::start();
    let promise = "new locks wait";
    assert!(row(&call(&server.url(), &["doctor"]), "unplanned").contains(promise));
    server.admin().cmd(&["ACL", "SETUSER", "default", "-info"]);
    let said = call(&server.url(), &["doctor"]);
    assert!(!said.stdout.contains(promise), "{said:?}");
    Terminal::call(&server.url(), &["doctor"]).shows("Locks work, but two holders are possible");
}

#[test]
fn advice_of_an_append_only_file_says_that_it_does_not_shorten_the_pause() {
    let server = Server::start();
    for query in ["", "&after_restart=always_pause", "&longest_lease=15"] {
        let said = call(&(server.url() + query), &["doctor"]);
        let advice = row(&said, "cache");
        assert!(advice.contains("appendonly") && advice.contains("does not shorten"), "{said:?}");
    }
}

#[test]
fn refused_eval_is_not_blamed_on_channels_or_keys() {
    let server = Server::start();
    // This loads the scripts, so that EVALSHA alone suffices for the test lock.
    call(&server.url(), &["doctor"]);
    server.admin().cmd(&["ACL", "SETUSER", "default", "-eval"]);
    let said = call(&server.url(), &["doctor"]);
    assert!(!row(&said, "channels").contains("+publish"), "{said:?}");
    assert!(row(&said, "scripting").contains("the row `fallback`"), "{said:?}");
    let said = call(&server.url(), &["pause"]).stderr_has("+@scripting").stderr;
    assert!(!said.contains("braces") && !said.contains("DELEX"), "{said}");
}

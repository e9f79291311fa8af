//! `doctor` applies the manual's requirements to every server, and prints cures that work.

use crate::support::{Terminal, call, checked, level, until, url_of};
use redismutex_testkit::{Cluster, ManualSentinel, Sentinels, Server, patient};
use serde_json::Value;

const PRODUCTION: &str = "&expiry=15&longest_lease=15&after_restart=always_pause";

/// The rows that report `requirement` as broken.
fn broken(url: &str, requirement: &str) -> Vec<Value> {
    checked(url).into_iter().filter(|row| row["requirement"] == requirement).collect()
}

#[track_caller]
fn assert_cure_works(url: &str, requirement: &str, server: &Server) {
    let rows = broken(url, requirement);
    let [row] = &rows[..] else { panic!("{requirement}: {rows:?}") };
    assert_eq!(row["server"], server.address().to_string());
    let prefix = format!("redis-cli -h 127.0.0.1 -p {} ", server.port());
    for command in row["cure"].as_array().unwrap() {
        let words = command.as_str().unwrap().strip_prefix(&prefix).unwrap();
        server.admin().cmd(&words.split(' ').collect::<Vec<_>>());
    }
    assert_eq!(broken(url, requirement), [Value::Null; 0]);
}

#[test]
fn setting_or_rule_of_only_a_replica_gets_a_warning_and_a_cure() {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    let sentinel = ManualSentinel::start(primary.address());
    for (name, value) in [
        ("maxmemory-policy", "volatile-lru"),
        ("replica-read-only", "no"),
        ("repl-backlog-ttl", "5"),
    ] {
        replica.admin().config_set(name, value);
        assert_cure_works(&sentinel.url(), name, &replica);
    }
    replica.admin().acl_setuser("default", &["-wait"]);
    assert_cure_works(&sentinel.url(), "acl", &replica);
}

#[test]
fn unsynced_writes_get_a_warning_and_a_cure() {
    let server = Server::builder().arg("appendonly", "yes").arg("appendfsync", "everysec").start();
    assert_cure_works(&server.url(), "appendfsync", &server);
}

#[test]
fn url_of_the_user_is_judged_for_its_margin() {
    let primary = Server::start();
    let _replicas = [(); 2].map(|()| Server::replica_of(&primary));
    let sentinel = ManualSentinel::start(primary.address());
    assert_eq!(broken(&(sentinel.url() + PRODUCTION), "margin")[0]["kind"], "two_holders");
}

#[test]
fn each_url_of_a_quorum_is_judged_and_its_limits_are_no_warnings() {
    let servers = [(); 3].map(|()| Server::start());
    let urls = servers.each_ref().map(Server::url).join("&after_restart=local ") + PRODUCTION;
    let [local] = &broken(&urls, "protection")[..] else { panic!("{:?}", checked(&urls)) };
    let is_named = |server: &Server| {
        local["text"].to_string().starts_with(&format!("\"{}", server.bare_url()))
    };
    assert!(is_named(&servers[0]) && local["text"].to_string().contains(&servers[1].bare_url()));
    servers[0].admin().config_set("requirepass", "another");
    let output = call(&urls, &["doctor"]).code(1).stdout_has("NOAUTH");
    assert_eq!(["channels", "shares", "once"].map(|it| level(&output, it)), ["ok"; 3]);
}

#[test]
fn healthy_server_takes_three_lines_of_a_terminal() {
    let server = Server::builder().arg("appendonly", "yes").arg("appendfsync", "always").start();
    let url = url_of(&server, "app", &["~*", "&*", "+@all", "-config"]);
    let url = url + "&longest_lease=1&after_restart=always_pause";
    until("the first pause is over", || call(&url, &["run", "-n", "key", "true"]).code == 0);
    let mut terminal = Terminal::call(&url, &["doctor"]);
    terminal.ends_with_line(0, "Locks work.");
    let shown = terminal.shown();
    assert!(shown.starts_with("Locks work.") && shown.lines().count() == 3, "{shown}");
    assert!(shown.contains("3 could not be made"), "{shown}");
    let mut all = Terminal::call(&url, &["doctor", "--all"]);
    all.shows("\nok ");
    all.ends_with_line(0, "Locks work. 3 warnings: fsync, read-only.");
}

#[test]
fn commands_to_paste_have_no_login_and_say_so_once() {
    let server = Server::builder().arg("maxmemory-policy", "allkeys-lru").start();
    let mut terminal = Terminal::call(&url_of(&server, "app", &["~*", "&*", "+@all"]), &["doctor"]);
    terminal.shows("could not be made");
    terminal.ends(1);
    let shown = terminal.shown();
    assert_eq!(shown.matches("--user NAME --askpass or --cacert FILE").count(), 1, "{shown}");
}

#[test]
fn wait_for_the_pause_is_offered_only_with_enough_replicas() {
    let server = Server::start();
    let url = format!("{}&acknowledged_by=1", server.url());
    let doctor = || call(&url, &["doctor", "--json"]).stdout_has("\"settling\"").stdout;
    assert!(!doctor().contains("until redismutex"));
    let _replica = Server::replica_of(&server);
    until("the loop is offered", || doctor().contains("until redismutex"));
}

#[test]
fn denied_scan_names_its_own_rule() {
    let server = Server::start();
    let url = url_of(&server, "app", &["~*", "&*", "+@all", "-scan"]);
    call(&url, &["ls"]).code(70).stderr_has("'scan' command; hint: allow this user +scan\n");
}

#[test]
fn url_to_paste_has_no_login_and_says_so() {
    let server = Server::start();
    let url = url_of(&server, "app", &["~*", "&*", "+@all"]) + "&after_restart=local";
    let terminal = Terminal::call(&url, &["doctor"]);
    terminal.shows("Add your login to that URL");
    assert!(terminal.shown().contains("export REDISMUTEX_URL='redis://127.0.0.1:"));
}

mod sentinel {
    use super::*;

    #[test]
    fn slow_failover_and_dead_sentinels_get_warnings() {
        let sentinels = Sentinels::start();
        let url = sentinels.url();
        let cure = &broken(&url, "down-after-milliseconds")[0]["cure"];
        assert_eq!(cure.as_array().unwrap().len(), sentinels.sentinels().len());
        sentinels.sentinels()[1..].iter().for_each(Server::kill9);
        assert_eq!(broken(&url, "sentinels").len(), sentinels.sentinels().len() - 1);
    }

    #[test]
    fn majority_counts_a_replica_that_is_down() {
        let sentinels = Sentinels::builder().replicas(3).start();
        let (dead, admin) = (sentinels.replicas()[0], sentinels.primary().admin());
        dead.kill9();
        until("two are left", || admin.info("replication", "connected_slaves").unwrap() == "2");
        let url = sentinels.url() + "&acknowledged_by=1";
        assert!(broken(&url, "majority")[0]["cure"].to_string().contains("acknowledged_by=2"));
        let missing = broken(&url, "listed-replicas")[0]["text"].to_string();
        assert!(missing.contains(&dead.address().to_string()), "{missing}");
    }
}

mod cluster {
    use super::*;

    #[test]
    fn each_node_and_each_host_of_the_url_is_checked() {
        let cluster = Cluster::start();
        let last = cluster.owner(16383);
        last.admin().config_set("cluster-require-full-coverage", "yes");
        assert_cure_works(&cluster.url(), "cluster-require-full-coverage", last);
        let foreign = Cluster::start();
        let hosts = format!("{},{}", last.address(), foreign.owner(0).address());
        assert_eq!(broken(&patient(format!("redis+cluster://{hosts}")), "one-cluster").len(), 1);
    }
}

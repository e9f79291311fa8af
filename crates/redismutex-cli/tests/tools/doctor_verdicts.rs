//! `doctor` judges by the defaults, and derives its level and its exit code from a finding's kind.

use crate::support::{Terminal, call, checked, cures, held, one_shard, paste, row, until};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Flavor, Proxy, Sentinels, Server};
use serde_json::Value;

/// Gives `server` the settings of the manual.
fn set_up(server: &Server) {
    let admin = server.admin();
    admin.config_set("appendonly", "yes");
    admin.config_set("appendfsync", "always");
}

#[track_caller]
fn assert_healthy(url: &str) {
    let rows = checked(url);
    assert!(rows.iter().all(|row| row["level"] == "ok"), "{rows:#?}");
    assert!(!format!("{rows:?}").contains("longest_lease="), "{rows:#?}");
    assert_eq!(cures(url), [""; 0]);
}

fn await_replicas(primary: &Server, count: usize) {
    let connected = || primary.admin().info("replication", "connected_slaves").unwrap();
    until("the primary has noticed", || connected() == count.to_string());
}

fn of_kind(url: &str, kind: &str) -> Vec<Value> {
    checked(url).into_iter().filter(|row| row["kind"] == kind).collect()
}

#[test]
fn plain_url_on_a_healthy_server_gets_no_warning_and_a_pointer_to_ls() {
    let server = Server::start();
    set_up(&server);
    let _stuck = held(&server, "key", "worker");
    assert_healthy(&server.url());
    Terminal::call(&server.url(), &["doctor"]).shows("`redismutex ls`");
    call(&server.url(), &["doctor"]).stdout_has("`redismutex ls`");
}

#[test]
fn same_fault_has_the_same_level_at_a_primary_and_at_a_replica() {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    for server in [&primary, &replica] {
        for (name, wrong, right) in
            [("maxmemory-policy", "volatile-lru", "noeviction"), ("replica-read-only", "no", "yes")]
        {
            server.admin().config_set(name, wrong);
            call(&primary.url(), &["doctor"]).code(1).stderr_has("two holders are possible");
            let [risk] = &of_kind(&primary.url(), "two_holders")[..] else { panic!("{name}") };
            assert!(risk["level"] == "remedy" && risk["server"] == server.address().to_string());
            server.admin().config_set(name, right);
        }
    }
    let [skipped] = &of_kind(&(primary.url() + "&after_failover=grant_at_once"), "two_holders")[..]
    else {
        panic!("one row says it")
    };
    assert_eq!(skipped["server"], primary.address().to_string());
}

#[test]
fn one_address_gets_one_line_that_outlasts_its_replicas() {
    let primary = Server::start();
    set_up(&primary);
    let mut replicas = vec![Server::replica_of(&primary), Server::replica_of(&primary)];
    for (words, outage) in [
        ("with 2 replicas", "while 2 replicas are down"),
        ("with one replica", "while either server is down"),
        ("with a replica that is missing", "while either server is down"),
    ] {
        assert_healthy(&primary.url());
        let said = call(&primary.url(), &["doctor"]).code(0);
        let line = row(&said, "replication");
        for words in [words, "second holder", "acknowledged_by=1", "round trip", outage] {
            assert!(line.contains(words), "{words}: {line}");
        }
        Terminal::call(&primary.url(), &["doctor"]).shows("acknowledged_by=1");
        call(&(primary.url() + "&acknowledged_by=0"), &["doctor"]).code(1);
        replicas.pop().iter().for_each(Server::kill9);
        await_replicas(&primary, replicas.len());
    }
}

#[test]
fn backup_is_no_replica() {
    let primary = Server::start();
    set_up(&primary);
    let backup = primary.admin();
    backup.send(&["SYNC"]).unwrap();
    await_replicas(&primary, 1);
    assert_healthy(&(primary.url() + "&acknowledged_by=0"));
    let _replicas = [(); 2].map(|()| Server::replica_of(&primary));
    let url = primary.url() + "&acknowledged_by=1&longest_lease=1";
    call(&url, &["run", "-w", "20", "key", "true"]).code(0);
    assert_healthy(&url);
    call(&url, &["doctor"]).stdout_has("acknowledged_by=1 of 2 connected");
}

#[test]
fn refusal_inside_a_script_is_quoted_whole() {
    const DENIAL: &str = "ERR ACL failure in script: User app has no permissions to run the 'info' \
                          command script: 4b3c, on @user_script:1.";
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let reads_id = Matcher::test(|args| args[0] == b"EVAL" && args[1].ends_with(b"%x+') or ''"));
    proxy.rule(Rule::when(reads_id).then(Action::Refuse(DENIAL)));
    let said = call(&proxy.url(), &["doctor"]);
    let line = row(&said, "commands");
    assert!(line.contains("'info' command)"), "{line}");
}

#[test]
fn voter_without_a_spare_replica_risks_only_its_vote() {
    let voters = [(); 3].map(|()| Server::start());
    let _replica = Server::replica_of(&voters[0]);
    let acknowledged = voters[0].url() + "&acknowledged_by=1";
    let urls = [acknowledged, voters[1].url(), voters[2].url()].join(" ");
    let rows = format!("{:?}", checked(&urls));
    assert!(rows.contains("this voter grants no lock while any of its servers is down"), "{rows}");
}

/// As Kvrocks does.
#[test]
fn replica_without_a_state_counts_and_wait_needs_a_replica() {
    let primary = Server::start();
    let _replicas = [(); 2].map(|()| Server::replica_of(&primary));
    let url = primary.url() + "&acknowledged_by=1&longest_lease=1";
    call(&url, &["run", "-w", "20", "key", "true"]).code(0);
    let proxy = Proxy::start(primary.address());
    let info = primary.admin().cmd(&["INFO", "replication"]).text().unwrap().to_owned();
    let info = info
        .replace("state=online,", "")
        .replace("master_repl_offset:", "master_repl_offset:0\r\nx:");
    let asks = Matcher::test(|args| args == [b"INFO".to_vec(), b"replication".to_vec()]);
    proxy.rule(Rule::when(asks).then(Action::Answer(info.leak())));
    let waits_for_none = Matcher::test(|args| args[0] == b"WAIT" && args[1] == b"0");
    proxy.rule(Rule::when(waits_for_none).then(Action::Refuse("ERR numreplicas must be positive")));
    let url = proxy.url() + "&acknowledged_by=1&longest_lease=1";
    call(&url, &["doctor"]).code(0);
    call(&url, &["pause"]).code(0).stderr_is("");
}

mod cluster {
    use super::*;

    #[test]
    fn plain_url_on_a_healthy_cluster_gets_no_warning() {
        for flavor in [Flavor::Any, Flavor::Redis62] {
            if flavor.find_or_say("a healthy cluster").is_none() {
                continue;
            }
            let node = one_shard(flavor);
            set_up(&node);
            node.admin().config_set("cluster-require-full-coverage", "no");
            let url = node.url().replace("redis://", "redis+cluster://");
            assert_healthy(&url);
            let said = call(&url, &["doctor"]);
            let polls = row(&said, "channels").contains("no sharded Pub/Sub");
            assert_eq!(polls, node.version().starts_with("6."), "{said:?}");
        }
    }
}

mod sentinel {
    use super::*;

    fn tell(sentinels: &[Server], words: &[&str]) {
        sentinels.iter().for_each(|sentinel| assert!(!sentinel.admin().cmd(words).is_error()));
    }

    #[test]
    fn plain_url_is_healthy_until_the_sentinels_cannot_confirm_the_primary() {
        let service = Sentinels::builder().replicas(2).start();
        let (url, sentinels) = (service.url(), service.sentinels());
        set_up(service.primary());
        let detect = |millis| {
            tell(
                sentinels,
                &["SENTINEL", "SET", Sentinels::SERVICE, "down-after-milliseconds", millis],
            );
        };
        let risks = |url: &str| -> Vec<_> {
            of_kind(url, "two_holders").iter().map(|row| row["requirement"].clone()).collect()
        };
        detect("2900");
        assert_eq!(risks(&url), ["down-after-milliseconds"]);
        assert_eq!(risks(&format!("{url}&acknowledged_by=1")), [""; 0]);
        detect("3000");
        assert_healthy(&url);

        for command in ["-sentinel|master", "-sentinel|sentinels"] {
            if sentinels[0].is_too_old("ACL rules that deny a subcommand") {
                break;
            }
            tell(&sentinels[1..], &["ACL", "SETUSER", "default", command]);
            assert_eq!(risks(&url), [""; 0]);
            tell(&sentinels[..1], &["ACL", "SETUSER", "default", command]);
            assert_eq!(risks(&url), ["sentinels"]);
            cures(&url).iter().for_each(|cure| _ = paste(cure, &url));
            assert_healthy(&url);
        }
    }

    #[test]
    fn replica_that_was_promoted_by_hand_is_called_a_second_primary() {
        let service = Sentinels::builder().replicas(2).start();
        let promoted = service.replicas()[0];
        // Otherwise the Sentinels would demote it again.
        promoted.promote();
        promoted.admin().acl_setuser("default", &["-replicaof", "-slaveof"]);
        await_replicas(service.primary(), 1);
        let said = call(&service.url(), &["doctor"]);
        assert!(row(&said, "partition").contains("is a second primary"), "{said:?}");
    }
}

//! What errors and `doctor` advise at a service that lacks WAIT, replicas or a part of INFO.

use crate::support::{call, level, offered_url, row, url_of};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Proxy, Server};

const ACKNOWLEDGED: &str = "&expiry=1&longest_lease=1&acknowledged_by=1";
const REMOVAL: &str = "remove acknowledged_by";
const COST: &str = "a failover can then give a lock two holders";
const ADMISSION: &str = "a managed service may not";

fn with_rule(server: &Server, matcher: Matcher, action: Action) -> Proxy {
    let proxy = Proxy::start(server.address());
    proxy.rule(Rule::when(matcher).then(action));
    proxy
}

fn without_wait(server: &Server) -> Proxy {
    with_rule(server, Matcher::command("WAIT"), Action::Refuse("ERR unknown command 'WAIT'"))
}

fn with_section(server: &Server, section: &'static str, text: &'static str) -> Proxy {
    let asks = Matcher::test(move |words| words == [b"INFO".to_vec(), section.into()]);
    with_rule(server, asks, Action::Answer(text))
}

/// The error of a job that gets no lock. It waits out the first pause, if there is one.
fn refusal(url: &str) -> String {
    let said = call(url, &["run", "-w", "3", "key", "true"]);
    assert_ne!(said.code, 0, "{said:?}");
    said.stderr
}

#[test]
fn service_that_cannot_acknowledge_is_offered_a_url_that_works() {
    let server = Server::start();
    let _replica = Server::replica_of(&server);
    for proxy in [without_wait(&server), with_section(&server, "replication", "")] {
        let url = proxy.url() + ACKNOWLEDGED;
        let error = refusal(&url);
        assert!(error.contains(REMOVAL) && error.contains(COST), "{error}");

        let said = call(&url, &["doctor"]);
        assert_eq!(level(&said, "replication"), "remedy");
        assert!(row(&said, "replication").contains(COST), "{said:?}");
        let offered = offered_url(&url).unwrap();
        assert!(offered.ends_with("&expiry=1&longest_lease=1&after_restart=always_pause"));
    }
}

#[test]
fn service_without_wait_is_not_told_to_add_acknowledged_by() {
    let server = Server::start();
    let _replicas = [(); 2].map(|()| Server::replica_of(&server));
    let proxy = without_wait(&server);
    let said = call(&proxy.url(), &["doctor"]);
    assert!(!said.stdout.contains("acknowledged_by="), "{said:?}");
    assert!(row(&said, "replication").contains("does not offer WAIT"), "{said:?}");
}

#[test]
fn user_without_wait_is_told_to_allow_it() {
    let server = Server::start();
    let _replica = Server::replica_of(&server);
    let url = url_of(&server, "app", &["~*", "&*", "+@all", "-wait"]) + ACKNOWLEDGED;
    let error = refusal(&url);
    assert!(error.contains("+wait") && !error.contains(REMOVAL), "{error}");
    let said = call(&url, &["doctor"]).stdout_has("+wait");
    assert!(!said.stdout.contains(REMOVAL), "{said:?}");
    assert_eq!((said.code, offered_url(&url)), (1, None));
}

#[test]
fn too_few_replicas_keep_the_url() {
    let condition = format!("if this service never has replicas, {REMOVAL}");
    let server = Server::start();
    let url = server.url() + ACKNOWLEDGED;
    let error = refusal(&url);
    assert!(error.contains(&condition) && error.contains(COST), "{error}");
    let said = call(&url, &["doctor"]);
    assert!(row(&said, "replication").contains(&condition), "{said:?}");
    assert_eq!((said.code, offered_url(&url)), (1, None));

    let _replica = Server::replica_of(&server);
    let said = call(&url.replace("acknowledged_by=1", "acknowledged_by=2"), &["doctor"]);
    assert!(!said.stdout.contains(REMOVAL), "{said:?}");
    assert_eq!(level(&said, "replication"), "remedy");
}

#[test]
fn no_wait_is_promised_without_a_replication_id() {
    let server = Server::start();
    let proxy = with_section(&server, "replication", "role:master\r\n");
    // Only the proxy answers INFO replication, so scripts are refused it.
    server.admin().cmd(&["ACL", "SETUSER", "default", "-info", "+info|server"]);
    let url = proxy.url() + "&longest_lease=1&after_restart=always_pause";
    for url in [url.clone(), url + "&acknowledged_by=1"] {
        let said = call(&url, &["doctor"]);
        for promise in ["this URL waits", "each start of Redis pauses"] {
            assert!(!said.stdout.contains(promise), "{said:?}");
        }
        for check in ["uptime", "fallback"] {
            assert!(row(&said, check).contains("restarts with the server"), "{said:?}");
        }
    }
}

#[test]
fn hints_admit_that_a_service_may_lack_info() {
    let server = Server::start();
    let url = url_of(&server, "app", &["~*", "&*", "+@all", "-info"]);
    let url = url + "&longest_lease=1&after_restart=always_pause";
    let said = call(&url, &["doctor"]);
    for check in ["uptime", "unplanned", "fallback"] {
        assert!(row(&said, check).contains(ADMISSION), "{said:?}");
    }
    let said = call(&(url.clone() + "&acknowledged_by=1"), &["doctor"]);
    assert!(row(&said, "info").contains(ADMISSION), "{said:?}");
    call(&url, &["pause"]).stderr_has("+info").stderr_has(ADMISSION);
}

#[test]
fn missing_replication_id_in_scripts_is_a_result() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let probes = Matcher::test(|words| {
        words.len() == 3 && words[1].starts_with(b"return string.match(redis.call('INFO'")
    });
    proxy.rule(Rule::when(probes).then(Action::Answer("")));
    let said = call(&proxy.url(), &["doctor"]);
    assert!(row(&said, "commands").contains("does not work"), "{said:?}");
    assert!(row(&said, "commands").contains("names no master_replid"), "{said:?}");
}

#[test]
fn policy_counts_where_info_shows_no_limit() {
    let server = Server::builder().arg("save", "3600 1").start();
    server.admin().cmd(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    let proxy = with_section(&server, "memory", "maxmemory_policy:volatile-lru\r\n");
    let said = call(&proxy.url(), &["doctor"]);
    assert_eq!(level(&said, "eviction"), "remedy");
    assert!(row(&said, "cache").contains("evicts keys"), "{said:?}");
}

//! The manual's ACL without the keys that record the failover pause.

use crate::support::{
    CommandOutput, ERA_RULE, LEASES_RULE, LINEAGE_RULE, acl_advice, call, keyspace, level,
    on_each_version, run_documented_lines, until, url_of,
};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::{Cluster, ManualSentinel, Server};

const GRANTED_TWICE: &str = "a lock may be granted twice";

/// The URL of the manual's user, without the rules `missing`.
fn user_without(server: &Server, missing: &[&str]) -> String {
    let page = include_str!("../../../../docs/operations/connecting.md");
    let line = page.lines().find_map(|line| line.strip_prefix("ACL SETUSER app on >PASSWORD "));
    let rules: Vec<_> = line.unwrap().split(' ').filter(|rule| !missing.contains(rule)).collect();
    url_of(server, "app", &rules) + "&longest_lease=60"
}

/// The rules that `doctor` says are missing.
fn advice(doctor: &CommandOutput) -> Vec<&str> {
    acl_advice(doctor, "app").concat()
}

#[test]
fn user_without_the_era_record_is_told_at_first_use_and_by_doctor() {
    on_each_version(|flavor| {
        let server = Server::builder().flavor(flavor).start();
        let sentinel = ManualSentinel::start(server.address());
        for missing in [&[ERA_RULE, LINEAGE_RULE][..], &[ERA_RULE]] {
            let direct = user_without(&server, missing);
            let by_sentinel = sentinel.url().replacen("://", "://app:pw@", 1);
            for url in [direct, by_sentinel] {
                let doctor = call(&url, &["doctor", "app:*"]).code(1).stdout_has(GRANTED_TWICE);
                assert_eq!((&*level(&doctor, "era"), &*advice(&doctor)), ("remedy", missing));
                let run = call(&url, &["run", "app:1", "true"]).code(0).stderr_has(GRANTED_TWICE);
                assert_eq!(run.stderr_has("redismutex:{0}:era").stderr.lines().count(), 1);
            }
        }
        let doctor = call(&user_without(&server, &[]), &["doctor", "app:*"]).code(0);
        assert_eq!(advice(&doctor), [""; 0]);
    });
}

#[test]
fn user_without_the_lineage_record_is_warned_by_doctor_and_still_pauses() {
    let server = Server::start();
    let url = user_without(&server, &[LINEAGE_RULE]);
    let doctor = call(&url, &["doctor", "app:*"]).code(0);
    assert_eq!((&*level(&doctor, "era"), advice(&doctor)), ("warning", vec![LINEAGE_RULE]));
    call(&url, &["run", "app:1", "true"]).code(0).stderr_is("");

    let mutex = RedisMutex::connect(&*url).unwrap();
    mutex.acquire("app:1").unwrap().release().unwrap();
    server.restart_empty();
    user_without(&server, &[LINEAGE_RULE]);
    until("it pauses", || {
        mutex.try_acquire("app:1").is_err_and(|error| error.retry_after().is_some())
    });
    call(&url, &["run", "-n", "app:1", "true"]).code(69);
}

#[test]
fn user_without_the_hash_of_leases_is_told_its_cost_and_its_rule() {
    let server = Server::start();
    let sentinel = ManualSentinel::start(server.address());
    user_without(&server, &[LEASES_RULE]);
    let url = sentinel.url().replacen("://", "://app:pw@", 1);
    let doctor = call(&url, &["doctor", "app:*"]).code(1).stdout_has("may not declare its leases");
    assert_eq!((&*level(&doctor, "leases"), advice(&doctor)), ("remedy", vec![LEASES_RULE]));
    doctor.stdout_has("new locks wait for 1m 00s");
    call(&url, &["run", "app:1", "true"]).code(0).stderr_has(LEASES_RULE);

    server.admin().acl_setuser("app", &[LEASES_RULE, "-hset"]);
    let doctor = call(&url, &["doctor", "app:*"]).code(1);
    assert_eq!((&*level(&doctor, "leases"), advice(&doctor)), ("remedy", vec!["+hset"]));
    server.admin().acl_setuser("app", &["+hset"]);
    call(&url, &["doctor", "app:*"]).code(0).stdout_has("new locks wait for 17s");
}

#[test]
fn doctor_finds_an_era_record_that_is_only_readable_and_leaves_it_alone() {
    let server = [Server::start()];
    // Redis 6 has no such rules.
    if server[0].version().starts_with('6') {
        return;
    }
    call(&server[0].url(), &["pause", "--set-length", "5"]).code(0);
    let before = keyspace(&server);
    let url = user_without(&server[0], &[ERA_RULE]);
    server[0].admin().acl_setuser("app", &["%R~redismutex:{0}:era"]);
    assert_eq!(advice(&call(&url, &["doctor", "app:*"]).code(1)), [ERA_RULE]);
    assert_eq!(keyspace(&server), before);
}

#[test]
fn grant_at_once_needs_no_era_record() {
    let server = Server::start();
    let url = user_without(&server, &[ERA_RULE, LINEAGE_RULE]) + "&after_restart=grant_at_once";
    let doctor = call(&url, &["doctor", "app:*"]).code(1).stderr_has("remedy: settings.");
    assert!(!doctor.stdout.contains("record the pause"), "{doctor:?}");
    // Each handshake reads the record all the same, which would fill ACL LOG.
    assert_eq!(advice(&doctor), [ERA_RULE, LINEAGE_RULE]);
    call(&url, &["run", "app:1", "true"]).code(0).stderr_is("");
}

#[test]
fn doctor_names_the_rules_for_the_records_of_a_cluster() {
    let cluster = Cluster::start();
    let url = cluster.url().replacen("://", "://app:PASSWORD@", 1);
    for server in cluster.servers() {
        run_documented_lines(server, 1);
        server.admin().acl_setuser("app", &["+cluster|slots", "+cluster|nodes"]);
    }
    let doctor = call(&url, &["doctor", "app:*"]).code(1);
    let rules = ["~redismutex:*:era", "~redismutex:*:lineage", "~redismutex:*:inherited"];
    assert_eq!(advice(&doctor), rules);
    call(&url, &["run", "app:1", "true"]).code(0).stderr_has(GRANTED_TWICE);
    cluster.servers().iter().for_each(|server| server.admin().acl_setuser("app", &rules));
    call(&url, &["doctor", "app:*"]).code(0);
}

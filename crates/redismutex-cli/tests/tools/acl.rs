//! The `ACL SETUSER` lines of docs/operations/connecting.md, on each version of the server.

use crate::support::{
    assert_nothing_was_denied, call, keyspace, on_each_version, run_documented_lines,
};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Cluster, LONG_LEASE, ManualSentinel, PATIENCE, Server};

const KEY: &str = "app:1";

/// With this URL, a pause outlasts every wait of a test.
fn as_app(url: &str) -> String {
    format!("{}&longest_lease=1h", url.replacen("://", "://app:PASSWORD@", 1))
}

fn succeeds(url: &str, command: &[&str]) {
    let wait = PATIENCE.as_secs().to_string();
    let output = call(url, &[command, &["-w", &wait, KEY, "true"]].concat());
    assert_eq!(output.code, 0, "{command:?}: {output:?}");
}

#[test]
fn documented_user_is_denied_nothing_and_a_clean_failover_needs_no_pause() {
    on_each_version(|flavor| {
        let old = Server::builder().flavor(flavor).start();
        let new = Server::builder().flavor(flavor).replica_of(&old);
        let sentinel = ManualSentinel::start(old.address());
        for server in [&old, &new] {
            run_documented_lines(server, 1);
        }
        for _ in 0..5 {
            succeeds(&as_app(&old.url()), &["run"]);
        }
        succeeds(&as_app(&old.url()), &["run", "--limit", "2"]);
        succeeds(&as_app(&old.url()), &["once", "--every", "1d"]);
        assert_nothing_was_denied(&old);

        succeeds(&as_app(&sentinel.url()), &["run"]);
        sentinel.fail_over(&old, &new);
        succeeds(&as_app(&sentinel.url()), &["run"]);
        [&old, &new].into_iter().for_each(assert_nothing_was_denied);
    });
}

#[test]
fn documented_user_of_a_cluster_is_denied_nothing_and_a_clean_failover_needs_no_pause() {
    on_each_version(|flavor| {
        let cluster = Cluster::builder().flavor(flavor).replicas(1).start();
        cluster.servers().iter().for_each(|server| run_documented_lines(server, 2));
        let (url, old) = (as_app(&cluster.url()), cluster.owner_of_key(KEY));
        succeeds(&url, &["run"]);
        old.wait_until_linked(cluster.failover(old, Failover::Planned));
        succeeds(&url, &["run"]);
        cluster.servers().iter().for_each(assert_nothing_was_denied);
    });
}

/// Each of these reads a key that the user is denied.
#[test]
fn tools_that_only_read_begin_no_pause_for_the_documented_user() {
    let primary = [Server::start()];
    let _replica = Server::builder().replica_of(&primary[0]);
    let (sentinel, cluster) = (ManualSentinel::start(primary[0].address()), Cluster::start());
    for (url, servers, lines) in [
        (as_app(&primary[0].url()) + "&acknowledged_by=1", &primary[..], 1),
        (as_app(&sentinel.url()), &primary[..], 1),
        (as_app(&cluster.url()), cluster.servers(), 2),
    ] {
        servers.iter().for_each(|server| run_documented_lines(server, lines));
        call(&url, &["ls"]).code(0);
        call(&url, &["inspect", "other:1"]).code(70);
        let report = call(&url, &["doctor", "app:*"]).stdout;
        assert!(report.contains("this user may run scripts"), "{url}: {report}");
        assert_eq!(keyspace(servers), [].into(), "{url}");
    }
}

#[test]
fn user_that_is_denied_the_era_record_can_inspect() {
    let server = Server::start();
    let sentinel = ManualSentinel::start(server.address());
    let rules = ["on", ">PASSWORD", "~app:*", "~redismutex:{app:*", "+@all"];
    server.admin().acl_setuser("app", &rules);
    server.admin().cmd(&["SET", KEY, "token"]);
    call(&as_app(&sentinel.url()), &["inspect", KEY]).code(0).stdout_has("unknown");
}

#[test]
fn login_that_may_read_the_configuration_gets_no_lock_from_a_writable_replica() {
    on_each_version(|flavor| {
        let old = Server::builder().flavor(flavor).arg("replica-read-only", "no").start();
        let new = Server::builder().flavor(flavor).replica_of(&old);
        // Redis 6 cannot tell a named user whether CONFIG is allowed.
        let named = (!old.version().starts_with('6')).then_some("app");
        let mutexes = named.into_iter().chain(["default"]).map(|user| {
            old.admin().acl_setuser(user, &["reset", "on", "nopass", "~*", "allchannels", "+@all"]);
            let url = old.url().replacen("://", &format!("://{user}:any@"), 1);
            let mutex = RedisMutex::builder(url).expiry(LONG_LEASE).connect().unwrap();
            mutex.acquire(KEY).unwrap().release().unwrap();
            mutex
        });
        let mutexes: Vec<_> = mutexes.collect();
        old.failover_to(&new);
        for mutex in mutexes {
            let error = mutex.try_acquire(KEY).unwrap_err();
            assert!(error.to_string().contains("replica"), "{error}");
        }
    });
}

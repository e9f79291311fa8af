//! The exporter's gauge for whether a free lock would be granted.

use crate::exporter::Exporter;
use crate::support::{
    assert_nothing_was_denied, call, held, keyspace, on_each_version, plant_foreign_era,
    run_documented_lines, until, until_paused, url_of, young_server,
};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Cluster, LONG_LEASE, Sentinels, Server};

#[track_caller]
pub(crate) fn becomes(exporter: &Exporter, value: u8, why: &str) {
    until(why, || exporter.tells(&format!("redismutex_grantable {value}")));
}

/// Checks that the gauge is 0 only while `server` has this setting.
#[track_caller]
fn refuses_with(exporter: &Exporter, server: &Server, setting: &str) {
    becomes(exporter, 1, "it grants");
    server.admin().config_set(setting, "1");
    becomes(exporter, 0, setting);
    until("the server still counts as up", || exporter.tells("redismutex_up 1"));
    server.admin().config_set(setting, "0");
    becomes(exporter, 1, "it grants again");
}

const ERA: &str = "redismutex:{0}:era";

/// Begins the pause that is due, as the first client after a failover does.
fn begin_pause(url: &str) {
    let url = format!("{url}&longest_lease=600");
    call(&url, &["pause", "--prove"]);
    call(&url, &["pause"]).code(1);
}

#[test]
fn server_that_is_full_short_of_replicas_read_only_or_down_grants_nothing() {
    on_each_version(|flavor| {
        let [server, primary] = [(); 2].map(|()| Server::builder().flavor(flavor).start());
        let exporter = Exporter::start(&server.url());
        refuses_with(&exporter, &server, "maxmemory");
        refuses_with(&exporter, &server, "min-replicas-to-write");
        server.admin().cmd(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
        becomes(&exporter, 0, "it is read-only");
        server.admin().cmd(&["REPLICAOF", "NO", "ONE"]);
        becomes(&exporter, 1, "a pause that no client has begun does not count");
        server.kill9();
        becomes(&exporter, 0, "it is down");
    });
}

#[test]
fn check_writes_nothing_and_needs_no_new_permission() {
    on_each_version(|flavor| {
        let server = Server::builder().flavor(flavor).start();
        run_documented_lines(&server, 1);
        // Without any lock, the scan itself tries a key that this user may not read.
        let _lock = held(&server, "app:1", "me");
        let before = keyspace(std::slice::from_ref(&server));
        let exporter = Exporter::start(&server.url().replace("//", "//app:PASSWORD@"));
        refuses_with(&exporter, &server, "maxmemory");
        assert_nothing_was_denied(&server);
        assert_eq!(keyspace(std::slice::from_ref(&server)), before);
    });
}

#[test]
fn gauge_is_absent_if_the_user_may_not_ask() {
    let server = Server::start();
    let exporter = Exporter::start(&url_of(&server, "reader", &["~*", "+@all"]));
    becomes(&exporter, 1, "it grants");
    server.admin().acl_setuser("reader", &["-@scripting"]);
    until("nothing is claimed", || exporter.value("redismutex_grantable").is_none());
}

#[test]
fn pause_counts_until_it_ends() {
    let server = young_server();
    let exporter = Exporter::start(&server.url());
    let without_info = Exporter::start(&url_of(&server, "reader", &["~*", "+@all", "-info"]));
    plant_foreign_era(&server, ERA);
    begin_pause(&server.url());
    becomes(&exporter, 0, "it pauses");
    becomes(&without_info, 0, "it pauses");
    call(&server.url(), &["pause", "--end", "--yes"]).code(0);
    becomes(&exporter, 1, "the pause is over");
    becomes(&without_info, 1, "the pause is over");
}

#[test]
fn quorum_grants_while_a_majority_does() {
    let servers = [Server::start(), young_server(), Server::start()];
    let exporter = Exporter::start(&servers.each_ref().map(Server::url).join(" "));
    servers[0].kill9();
    refuses_with(&exporter, &servers[2], "maxmemory");
    plant_foreign_era(&servers[1], ERA);
    begin_pause(&servers[1].url());
    becomes(&exporter, 0, "one is down, and one pauses");
}

#[test]
fn quorum_is_up_while_its_first_server_hangs() {
    let servers = [(); 3].map(|()| Server::start());
    let exporter = Exporter::start(&servers.each_ref().map(Server::bare_url).join(" "));
    until("it scans the first server", || servers[0].admin().calls("scan") > Some(2));
    let _hung = servers[0].pause();
    // The scan that finds the first lock may have begun before the server hung.
    for prefix in ["first", "second"] {
        for server in &servers[1..] {
            server.admin().cmd(&[
                "MSET",
                prefix,
                "x",
                &format!("redismutex:{{{prefix}}}:grant"),
                "",
            ]);
        }
        let line = format!("redismutex_locks_held{{prefix=\"{prefix}\"}} 1.0");
        until("a scan ends", || exporter.tells(&line));
    }
}

#[test]
fn pause_after_a_restart_without_data_counts() {
    let server = Server::start();
    let exporter = Exporter::start(&server.url());
    let mutex = RedisMutex::builder(server.url()).expiry(LONG_LEASE * 10).connect().unwrap();
    mutex.acquire("job").unwrap().release().unwrap();
    becomes(&exporter, 1, "it grants");
    server.restart_empty();
    until_paused(&mutex, "job");
    // The first exporter may still report the outage, which a new one has not seen.
    becomes(&Exporter::start(&server.url()), 0, "a new exporter sees the pause");
    becomes(&exporter, 0, "the first one sees it");
}

#[test]
fn cluster_grants_only_if_each_shard_does() {
    let cluster = Cluster::builder().replicas(1).start();
    let exporter = Exporter::start(&cluster.url());
    for primary in cluster.servers().iter().filter(|it| it.is_primary()) {
        refuses_with(&exporter, primary, "maxmemory");
    }
    let primary = cluster.owner_of_key("0");
    call(&cluster.url(), &["run", "0", "true"]).code(0);
    primary.kill9();
    let successor = cluster.failover(primary, Failover::Takeover);
    refuses_with(&exporter, successor, "maxmemory");
    begin_pause(&cluster.url());
    becomes(&exporter, 0, "a shard pauses");
}

#[test]
fn sentinel_service_is_followed_and_needs_the_replicas_of_the_url() {
    let service = Sentinels::builder().replicas(1).start();
    let exporter = Exporter::start(&service.url());
    let strict = Exporter::start(&format!("{}&acknowledged_by=1", service.url()));
    becomes(&strict, 1, "the replica follows");
    let former = service.primary();
    let primary = service.failover();
    former.kill9();
    refuses_with(&exporter, primary, "maxmemory");
    becomes(&strict, 0, "no replica follows");
}

//! `pause` shows, proves, ends and sets the failover pause, on real servers.

use crate::support::{
    CommandOutput, ENDLESS, call, keyspace, plant_foreign_era, told, until, until_paused,
};
use redismutex::blocking::RedisMutex;
use redismutex_core::protocol::era_of;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Cluster, LONG_LEASE, PATIENCE, Sentinels, Server, released_script};
use serde_json::Value;

const ERA: &str = "redismutex:{0}:era";

fn statuses(url: &str) -> Vec<Value> {
    let output = call(url, &["pause", "--json"]);
    output.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn succeeds(url: &str, args: &[&str]) -> CommandOutput {
    let output = call(url, args);
    assert_eq!(output.code, 0, "{args:?}: {output:?}");
    output
}

/// Whether a new client gets the free lock `key`.
fn grants(url: &str, key: &str) -> bool {
    let guard = RedisMutex::connect(url).unwrap().try_acquire(key);
    guard.is_ok_and(|guard| guard.unwrap().release().is_ok())
}

/// Runs `check_era.lua` of the last release for a client that knew another replication id and
/// declares a day. Returns whether the server pauses afterwards.
fn released_client_pauses(server: &Server, key: &str) -> bool {
    let script = released_script("check_era.lua", false);
    let script = format!("return tostring((function() {script}\nend)()[2] > 0)");
    let known = format!("{:040x}", 1);
    let reply =
        server.admin().cmd(&["EVAL", &script, "1", key, "86400000", &known, "-", "old", "service"]);
    reply.text().unwrap().parse().unwrap()
}

#[test]
fn pause_is_shown_before_and_after_it_begins_and_is_ended_only_with_confirmation() {
    let sentinels = Sentinels::builder().replicas(0).start();
    let (url, primary) = (sentinels.url(), sentinels.primary());
    assert!(succeeds(&url, &["pause"]).stdout.contains("no pause"));
    assert!(keyspace(sentinels.servers()).is_empty());

    plant_foreign_era(primary, ERA);
    let before = keyspace(sentinels.servers());
    let output = call(&url, &["pause"]);
    assert!(output.code == 1 && output.stdout.contains("the next acquire"), "{output:?}");
    assert!(output.stdout.contains("1m 00s, set by unknown"), "{output:?}");
    assert_eq!(statuses(&url)[0]["state"], "pending");
    let output = call(&url, &["pause", "--end"]);
    assert!(output.code == 2 && output.stderr.contains("two clients may hold"), "{output:?}");
    assert_eq!(call(&url, &["pause", "--set-length", "5"]).code, 1);
    assert_eq!(keyspace(sentinels.servers()), before);

    assert!(!grants(&url, "key"));
    let status = statuses(&url).remove(0);
    assert!(status["state"] == "paused" && status["cause"] == "restart", "{status}");
    assert_eq!(call(&url, &["pause", "--set-length", "0.01"]).code, 1);
    assert_eq!(call(&url, &["pause", "--prove"]).code, 1);
    succeeds(&url, &["pause", "--end", "--yes"]);
    assert!(grants(&url, "key"));
    assert!(!released_client_pauses(primary, ERA));
    assert!(grants(&format!("{url}&longest_lease=3000d"), "key"));

    plant_foreign_era(primary, ERA);
    assert!(released_client_pauses(primary, ERA));
    assert_eq!(call(&url, &["pause"]).code, 1);

    // For a moment, the Sentinels name a replica.
    primary.admin().cmd(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    std::thread::scope(|scope| {
        let proving = scope.spawn(|| call(&url, &["pause", "--prove"]));
        std::thread::sleep(std::time::Duration::from_millis(500));
        primary.admin().cmd(&["REPLICAOF", "NO", "ONE"]);
        let output = proving.join().unwrap();
        assert!(output.code == 1 && output.stderr.contains("no proof"), "{output:?}");
    });

    primary.admin().cmd(&["FLUSHALL"]);
    let output = call(&format!("{url}&acknowledged_by=1"), &["pause"]);
    assert!(
        output.stdout.contains("cause   flush") && output.stdout.contains("next acquire"),
        "{output:?}"
    );
}

#[test]
fn no_pause_is_said_once_of_a_server_that_grants_and_never_of_a_paused_one() {
    let (server, young) = (Server::start(), Server::builder().young().start());
    let young = format!("{}&longest_lease={ENDLESS}&after_restart=always_pause", young.url());
    for (url, code, count) in [(young, 1, 0), (server.url(), 0, 1)] {
        let said = call(&url, &["pause"]).code(code).stdout;
        assert_eq!(said.matches("no pause").count(), count, "{said}");
        assert!(said.contains("\n  length  not stored yet\n"), "{said}");
    }
}

#[test]
fn pause_keeps_its_cause_when_a_replica_attaches() {
    for cause in ["restart", "flush"] {
        let server = Server::start();
        let url = format!("{}&longest_lease=600&after_restart=always_pause", server.url());
        let mutex = RedisMutex::builder(server.url()).expiry(LONG_LEASE).connect().unwrap();
        mutex.acquire("key").unwrap().release().unwrap();
        server.restart_empty();
        until_paused(&mutex, "key");
        if cause == "flush" {
            server.admin().cmd(&["FLUSHALL"]);
            until_paused(&mutex, "key");
        }
        let history = server.history();
        let _replica = Server::replica_of(&server);
        assert_ne!(server.history(), history);
        // The first round previews the record of the new id, and the second reads it.
        for _ in 0..2 {
            for url in [&server.url(), &url] {
                call(url, &["pause"]).code(1).stdout_has(&format!("  cause   {cause}\n"));
            }
            assert!(!grants(&server.url(), "key"));
        }
    }
}

#[test]
fn failover_behind_one_address_is_not_called_a_restart_alone() {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    let mutex = RedisMutex::builder(primary.url()).expiry(LONG_LEASE).connect().unwrap();
    mutex.acquire("key").unwrap().release().unwrap();
    replica.wait_until_caught_up(&primary);
    primary.kill9();
    replica.promote();
    let url = |settings| format!("{}{settings}", replica.url());
    for settings in ["", "&longest_lease=600", "&longest_lease=600&after_restart=always_pause"] {
        call(&url(settings), &["pause"])
            .code(1)
            .stdout_has("  cause   restart")
            .stdout_has("  note    or a failover");
    }
    let said = call(&url("&acknowledged_by=1"), &["pause"]).code(1).stdout;
    assert!(said.contains("  cause   failover") && !said.contains("or a failover"), "{said}");
}

#[test]
fn pause_after_an_eviction_names_it() {
    let sentinels = Sentinels::builder().replicas(0).start();
    let (url, admin) = (sentinels.url(), sentinels.primary().admin());
    let mutex =
        RedisMutex::builder(&url).block_time(PATIENCE).reply_timeout(PATIENCE).connect().unwrap();
    mutex.acquire("key").unwrap().release().unwrap();
    admin.config_set("maxmemory-policy", "volatile-lru");
    admin.config_set("maxmemory", "1");
    until("the era record is evicted", || !admin.exists(ERA));
    admin.config_set("maxmemory", "100mb");

    let mut error = String::new();
    until("the pause is reported", || {
        error = mutex.try_acquire("key").unwrap_err().to_string();
        error.contains("paused for")
    });
    assert!(error.contains("eviction") && !error.contains("FLUSHALL"), "{error}");
    assert_eq!(statuses(&url)[0]["cause"], "eviction");
    let output = call(&url, &["doctor"]);
    assert!(output.stdout.contains("has evicted redismutex's own keys"), "{output:?}");
}

#[test]
fn end_covers_a_restart_that_no_client_has_noticed() {
    let server = Server::start();
    let mutex = RedisMutex::builder(server.url()).expiry(LONG_LEASE).connect().unwrap();
    mutex.acquire("key").unwrap().release().unwrap();
    server.restart_empty();
    until("new clients wait no longer", || call(&server.url(), &["pause"]).code == 0);
    let output = succeeds(&server.url(), &["pause", "--end", "--yes"]);
    assert!(output.stdout.contains("no pause was running"), "{output:?}");
    until("the client is back", || mutex.inspect("key").is_ok());
    mutex.try_acquire("key").unwrap().unwrap().release().unwrap();
    assert!(!released_client_pauses(&server, ERA));
}

#[test]
fn length_is_set_on_every_voter_and_begins_no_pause() {
    let servers = [(); 3].map(|()| Server::start());
    let url = servers.each_ref().map(Server::url).join(" ");
    // A pause of one second that ended a moment ago.
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_micros();
    let (over, since) = (now - 1_000_000, now - 2_001_000);
    let record = format!("{} {over} {since} 1000 1", servers[0].history());
    servers[0].admin().cmd(&["SET", ERA, &record, "PX", "3600000"]);
    let before = keyspace(&servers);
    assert_eq!(call(&url, &["pause", "--set-length", "500w"]).code, 2);
    assert_eq!(keyspace(&servers), before);
    for (length, millis) in [("10m", 600_000), ("20", 20_000)] {
        let output = succeeds(&url, &["pause", "--set-length", length, "--yes"]);
        assert!(output.stdout.contains("raise it again"), "{output:?}");
        let statuses = statuses(&url);
        assert_eq!(statuses.len(), 3);
        for status in statuses {
            assert!(status["state"] == "open" && status["length_ms"] == millis, "{status}");
            assert!(status["set_by"].as_str().unwrap().contains("--set-length"), "{status}");
        }
    }
    servers[1].kill9();
    let output = call(&url, &["pause"]);
    output.code(69).stdout_has("\nno pause on any of 2 servers; 1 more could not be read");
}

/// The first failover leaves the record of a former primary, which a proof would need.
#[test]
fn prove_is_refused_at_a_second_planned_failover_behind_one_address() {
    let first = Server::start();
    let second = Server::replica_of(&first);
    let url_of = |server: &Server| format!("{}&longest_lease={ENDLESS}", server.url());
    first.failover_to(&second);
    assert!(!grants(&url_of(&second), "key"));
    succeeds(&url_of(&second), &["pause", "--end", "--yes"]);
    first.wait_until_caught_up(&second);
    second.failover_to(&first);

    let url = url_of(&first);
    assert!(!grants(&url, "key"));
    call(&url, &["pause", "--prove"]).code(1).stderr_has("needs Sentinel, a cluster or");
    assert_eq!(statuses(&url)[0]["provable"], false);
    assert!(!grants(&url, "key"));
}

#[test]
fn prove_lets_an_idle_cluster_restart_its_former_primary() {
    let cluster = Cluster::builder().replicas(1).start();
    let (url, former) = (cluster.url(), &cluster.servers()[0]);
    let key = cluster.key_at(former);
    succeeds(&url, &["pause", "--prove"]);
    assert!(grants(&url, &key));
    cluster.failover(former, Failover::Planned);
    until("the failover is seen", || statuses(&url).iter().any(|it| it["provable"] == true));
    call(&url, &["pause"]).stdout_has("  cause   failover; --prove ends it if nothing was lost\n");
    succeeds(&url, &["pause", "--prove"])
        .stdout_has("\nno pause: a former primary may be restarted now\n");
    former.kill9();
    let survivor = cluster.owner_of_key(&key).address();
    assert!(grants(&format!("redis+cluster://{survivor}"), &key));
}

#[test]
fn slots_of_a_cluster_are_shown_ended_and_given_the_length() {
    let cluster = Cluster::start();
    let (url, owner) = (cluster.url(), &cluster.servers()[0]);
    let key = cluster.key_at(owner);
    let slot = cluster.slot(&key);
    let era = String::from_utf8(era_of(slot)).unwrap();
    assert!(grants(&url, &key));
    // The slot has come from a server that was in its pause.
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_micros();
    let record = format!("{:040x} {} {now} 60000 1", 1, now + 60_001_000);
    owner.admin().cmd(&["SET", &era, &record, "PX", "3600000"]);
    assert!(!grants(&url, &key));
    let output = call(&url, &["pause", "--json"]);
    assert!(output.code == 1 && output.stdout.contains(&format!("\"slot\":{slot},")), "{output:?}");
    let pausing = output.stdout.lines().find(|line| line.contains("\"slot\"")).unwrap();
    assert_eq!(told(pausing), ["pause"]);

    succeeds(&url, &["pause", "--end", "--yes"]);
    assert!(grants(&url, &key));
    for (length, ending) in [("90", " 90000 1"), ("20", " 20000 1")] {
        succeeds(&url, &["pause", "--set-length", length, "--yes"]);
        assert!(owner.admin().get(&era).unwrap().ends_with(ending));
    }
    let migration = cluster.begin_move(slot, &cluster.servers()[1]);
    migration.move_keys();
    migration.end();
    assert!(grants(&url, &key));
}

#[test]
fn pause_of_a_new_shard_is_not_blamed_on_a_restart_alone() {
    let mut cluster = Cluster::start();
    cluster.add_shard();
    let (url, key) = (cluster.url(), cluster.key_at(&cluster.servers()[0]));
    let mutex = RedisMutex::connect(&url).unwrap();
    mutex.acquire(&key).unwrap().release().unwrap();
    let migration = cluster.begin_move(cluster.slot(&key), &cluster.servers()[3]);
    migration.end();

    for mutex in [mutex, RedisMutex::connect(&url).unwrap()] {
        let error = mutex.try_acquire(&key).unwrap_err().to_string();
        assert!(error.contains("after a restart or a slot move,"), "{error}");
    }
    call(&url, &["pause"]).code(1).stdout_has("cause   restart, or a slot move");
    assert!(statuses(&url).iter().any(|it| it["cause"] == "restart"));
}

//! What `doctor` says about failovers, and that it leaves the servers as they are.

use crate::support::{
    CommandOutput, Logged, Terminal, call, checked, doctor_without_a_trace, offered_url,
    plant_foreign_era, program_at, row, until,
};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Cluster, ManualSentinel, PATIENCE, Sentinels, Server, patient};
use std::time::Duration;

fn assert_verdict_is_bad(terminal: &Terminal) {
    let tallies = [" warning: ", " warnings: ", " to remedy: "];
    until("the verdict is shown", || tallies.iter().any(|it| terminal.shown().contains(it)));
    assert!(!terminal.shown().contains("Locks work"), "{}", terminal.shown());
}

#[test]
fn doctor_follows_the_expiry_of_the_url() {
    let server = Server::start();
    let output = call(&(server.bare_url() + "?expiry=40"), &["doctor"]);
    assert!(output.stdout.contains("wait for 40s"), "{output:?}");
}

#[test]
fn doctor_accepts_the_url_that_it_offers() {
    let primary = Server::start();
    let _replicas = [(); 3].map(|()| Server::replica_of(&primary));
    let sentinel = ManualSentinel::start(primary.address());
    for (url, own, offered) in [
        (primary.bare_url(), "?acknowledged_by=0", ""),
        (primary.bare_url(), "?acknowledged_by=1", "?acknowledged_by=2"),
        (
            sentinel.bare_url(),
            "?acknowledged_by=1&longest_lease=9",
            "?longest_lease=9&acknowledged_by=2",
        ),
        (sentinel.bare_url(), "?expiry=50", "?expiry=50&longest_lease=62"),
        (sentinel.bare_url(), "?longest_lease=15", "?expiry=15&longest_lease=27"),
    ] {
        let mended = offered_url(&format!("{url}{own}"));
        assert_eq!(mended, Some(format!("{url}{offered}")));
        assert_eq!(offered_url(&mended.unwrap()), None);
    }
}

/// The steps of a plain `SENTINEL FAILOVER`, which the holder's Sentinel never hears of.
#[test]
fn offered_url_keeps_one_holder_while_the_replicas_move_one_by_one() {
    const LEASE: Duration = Duration::from_secs(2);
    for count in [2, 3] {
        let old = Server::start();
        let replicas: Vec<_> = (0..count).map(|_| Server::replica_of(&old)).collect();
        let sentinels = [(); 2].map(|()| ManualSentinel::start(old.address()));
        let [holder, rival] = sentinels.each_ref().map(|sentinel| {
            let url = format!("{}?longest_lease=2&acknowledged_by=1", sentinel.bare_url());
            let url = offered_url(&url).unwrap_or(url);
            RedisMutex::builder(url).expiry(LEASE).block_time(PATIENCE).build().unwrap()
        });
        let (guard, new) = (holder.acquire("key").unwrap(), &replicas[0]);
        new.promote();
        sentinels[1].name(new.address());
        std::thread::scope(|scope| {
            let overlaps = scope.spawn(|| rival.acquire("key").map(|_| guard.is_valid()).unwrap());
            for (moved, replica) in replicas[1..].iter().enumerate() {
                // The last of three replicas stays behind for longer than the pause.
                std::thread::sleep(LEASE * 2 * u32::try_from(moved).unwrap());
                replica.follow(new);
            }
            assert!(!overlaps.join().unwrap(), "two holders with {count} replicas");
        });
    }
}

#[test]
fn doctor_leaves_no_key_in_a_cluster_or_a_quorum() {
    let cluster = Cluster::start();
    let output = doctor_without_a_trace(&cluster.bare_url(), cluster.servers());
    assert!(row(&output, "acquire").starts_with("ok"), "{output:?}");
    let servers = [(); 3].map(|()| Server::start());
    let output =
        doctor_without_a_trace(&servers.each_ref().map(Server::bare_url).join(" "), &servers);
    assert!(row(&output, "unplanned").contains("no new locks for 1m 00s"), "{output:?}");
}

#[test]
fn doctor_tells_the_cost_of_a_failover_and_neither_lengthens_nor_begins_a_pause() {
    let sentinels = Sentinels::start();
    let (url, primary) = (sentinels.bare_url(), sentinels.primary());
    assert_eq!(call(&url, &["pause", "--set-length", "5"]).code, 0);
    let output = doctor_without_a_trace(&url, sentinels.servers());
    assert!(row(&output, "planned").starts_with("ok"), "{output:?}");
    assert!(row(&output, "partition").starts_with("ok"), "{output:?}");
    assert!(row(&output, "unplanned").contains("1m 00s"), "{output:?}");
    assert!(row(&output, "unplanned").contains("--set-length"), "{output:?}");
    // Only a `longest_lease` in the URL cuts the default expiry.
    assert!(!output.stdout.contains("margin"), "{output:?}");
    let cut = call(&format!("{url}?longest_lease=27"), &["doctor"]);
    assert!(row(&cut, "margin").starts_with("remedy"), "{cut:?}");
    let advised = call(&offered_url(&format!("{url}?longest_lease=27")).unwrap(), &["doctor"]);
    assert!(row(&advised, "unplanned").contains("27s"));
    assert!(!advised.stdout.contains("margin"), "{advised:?}");

    // The replicas do not know this user.
    primary.admin().acl_setuser("app", &["on", ">secret", "~*", "&*", "+@all"]);
    primary.admin().config_set("repl-backlog-ttl", "30");
    let output = call(&url.replace("://", "://app:secret@"), &["doctor"]);
    let output = output.stdout_has("needs INFO and TIME");
    assert!(
        output.stdout.contains("repl-backlog-ttl is 30") && !output.stdout.contains("secret"),
        "{output:?}"
    );

    plant_foreign_era(primary, "redismutex:{0}:era");
    let output = doctor_without_a_trace(&url, sentinels.servers());
    assert!(row(&output, "pause").contains("redismutex pause"), "{output:?}");
}

#[test]
fn doctor_advises_min_replicas_only_with_a_spare_replica_and_without_grant_at_once() {
    let primary = Server::start();
    let _first = Server::replica_of(&primary);
    let sentinel = ManualSentinel::start(primary.address());
    let short_pause = sentinel.bare_url() + "?expiry=15&longest_lease=27";
    let at_once = short_pause.clone() + "&after_failover=grant_at_once";
    let advises = |url: &str| call(url, &["doctor"]).stdout.contains("min-replicas-to-write");
    assert_eq!((advises(&short_pause), advises(&at_once)), (false, false));
    let _second = Server::replica_of(&primary);
    assert_eq!((advises(&short_pause), advises(&at_once)), (true, false));
}

#[test]
fn doctor_says_that_a_crash_without_a_spare_replica_waits_for_a_new_one() {
    let primary = Server::start();
    let url = format!("{}?longest_lease=15&acknowledged_by=1", primary.bare_url());
    let unplanned = || row(&call(&url, &["doctor"]), "unplanned").to_owned();
    let _first = Server::replica_of(&primary);
    assert!(unplanned().ends_with("wait for a replica, then 15s"), "{}", unplanned());
    let _second = Server::replica_of(&primary);
    assert!(unplanned().ends_with("new locks wait for 15s"), "{}", unplanned());
}

#[test]
fn doctor_says_that_a_pause_without_replicas_has_not_begun() {
    let primary = Server::start();
    let url = format!("{}?longest_lease=15&acknowledged_by=1", primary.bare_url());
    assert_ne!(call(&url, &["run", "-n", "key", "true"]).code, 0);
    let output = call(&url, &["doctor"]);
    let pause = row(&output, "pause");
    assert!(pause.starts_with("remedy") && output.code == 1, "{output:?}");
    assert!(pause.contains("15s begins at the next acquire that finds enough"), "{output:?}");
}

#[test]
fn doctor_and_a_waiting_run_explain_that_two_of_three_hosts_are_down() {
    let sentinels = Sentinels::builder().replicas(2).start();
    let (url, watcher) = (sentinels.bare_url(), sentinels.sentinels()[0].admin());
    sentinels.replicas().into_iter().chain(&sentinels.sentinels()[1..]).for_each(Server::kill9);
    let output = call(&url, &["doctor"]);
    assert!(row(&output, "partition").starts_with("warning"), "{output:?}");
    assert!(row(&output, "partition").contains("0 of the 2 replicas"), "{output:?}");
    assert!(row(&output, "partition").contains("two of three hosts"), "{output:?}");
    watcher.cmd(&["SENTINEL", "SET", Sentinels::SERVICE, "down-after-milliseconds", "1000"]);
    until("locks stop", || call(&url, &["run", "-n", "probe", "true"]).stderr.contains("cut off"));
    Logged::start(program_at(&url, &["run", "key", "true"])).says("may be cut off");
    assert_verdict_is_bad(&Terminal::call(&url, &["doctor"]));
}

#[test]
fn doctor_and_pause_name_clients_with_other_settings() {
    let primary = Server::start();
    let _replica = Server::replica_of(&primary);
    let sentinel = ManualSentinel::start(primary.address());
    let outsider = format!("{}?longest_lease=600&reply_timeout=45", sentinel.bare_url());
    assert_eq!(call(&outsider, &["run", "key", "true"]).code, 0);
    // As if that client had begun a pause: the record of a new server has none.
    let era = primary.admin().get("redismutex:{0}:era").unwrap();
    primary.admin().cmd(&["SET", "redismutex:{0}:era", &format!("{}1", &era[..era.len() - 1])]);
    let strict =
        format!("{}?longest_lease=15&acknowledged_by=1&reply_timeout=45", sentinel.bare_url());
    for command in ["pause", "doctor"] {
        let output = call(&strict, &[command]);
        assert!(output.stdout.contains("begun with acknowledged_by=0"), "{output:?}");
        assert!(output.stdout.contains("has declared a longest_lease of"), "{output:?}");
        assert!(!call(&outsider, &[command]).stdout.contains(" mix "));
    }
}

#[test]
fn doctor_warns_of_a_priority_that_sentinel_ranks_behind_a_replaced_primary() {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    let sentinel = ManualSentinel::start(primary.address());
    for server in [&replica, &primary] {
        for (priority, warns) in [("0", true), ("200", true), ("50", false), ("100", false)] {
            server.admin().config_set("replica-priority", priority);
            let output = call(&sentinel.bare_url(), &["doctor"]);
            assert_eq!(output.code, i32::from(warns), "{output:?}");
            let rows = checked(&sentinel.bare_url());
            let found = rows.iter().find(|row| row["check"] == "priority");
            assert_eq!(
                found.map(|row| &row["server"]),
                warns.then(|| server.address().to_string().into()).as_ref()
            );
        }
    }
    replica.admin().config_set("replica-priority", "0");
    let output = call(&format!("{}?acknowledged_by=1", primary.bare_url()), &["doctor"]);
    assert!(!output.stdout.contains("priority"), "only Sentinel reads it: {output:?}");
}

fn quorum() -> ([Server; 3], String) {
    let servers = [(); 3].map(|()| Server::start());
    let urls = servers.each_ref().map(|it| it.url()).join(" ");
    (servers, urls)
}

fn warns_of(output: &CommandOutput, server: &Server, text: &str) -> bool {
    let is_it = |line: &str| line.contains(&server.bare_url()) && line.contains(text);
    output.stdout.lines().any(|line| line.starts_with("warning") && is_it(line))
}

#[test]
fn doctor_warns_of_each_server_of_a_quorum_that_grants_no_lock() {
    let faults: [fn(&Server); 3] = [
        |server| server.admin().config_set("maxmemory", "1"),
        |server| server.admin().config_set("min-replicas-to-write", "1"),
        |server| server.admin().acl_setuser("default", &["-@write"]),
    ];
    // The first server also gets the commands that are sent to only one.
    for (fault, at) in faults.into_iter().zip([0, 2, 0]) {
        let (servers, urls) = quorum();
        fault(&servers[at]);
        let output = doctor_without_a_trace(&urls, &servers).code(0);
        assert!(warns_of(&output, &servers[at], "fails the test lock"), "{output:?}");
        assert!(!warns_of(&output, &servers[1], "fails the test lock"), "{output:?}");
        output.stdout_has("2 of 3 nodes accept new locks");
        fault(&servers[1]);
        call(&urls, &["doctor"]).code(1).stdout_has("1 of 3 nodes accept new locks");
    }
}

#[test]
fn doctor_names_the_pause_that_restarted_servers_of_a_quorum_will_make() {
    let (servers, urls) = quorum();
    // A client of an hour's lease has used all three, and is gone.
    call(&urls, &["pause", "--set-length", "1h", "--yes"]).code(0);
    servers[0].admin().cmd(&["SAVE"]);
    servers[0].restart();
    let output = doctor_without_a_trace(&urls, &servers);
    assert!(warns_of(&output, &servers[0], "the next acquire"), "{output:?}");
    assert!(row(&output, "acquire").starts_with("ok"), "{output:?}");
    output.stdout_has("2 of 3 nodes accept new locks");

    servers[1].admin().cmd(&["SAVE"]);
    servers[1].restart();
    let output = doctor_without_a_trace(&urls, &servers);
    assert!(row(&output, "pause").starts_with("remedy"), "{output:?}");
    output.stdout_has("1 of 3 nodes accept new locks");

    servers[..2].iter().for_each(Server::restart_empty);
    until("the wait is over", || call(&urls, &["pause"]).code == 0);
    let output = doctor_without_a_trace(&urls, &servers);
    assert!(
        servers[..2].iter().all(|it| warns_of(&output, it, "lacks redismutex's own keys")),
        "{output:?}"
    );
}

#[test]
fn doctor_finds_the_shard_of_a_cluster_that_grants_no_lock() {
    let cluster = Cluster::start();
    // The test key is random, so a check of one shard would pass some of these rounds.
    for full in cluster.servers().iter().cycle().take(6) {
        full.admin().config_set("maxmemory", "1");
        let output = call(&cluster.url(), &["doctor"]).code(1);
        assert!(row(&output, "acquire").starts_with("remedy"), "{output:?}");
        assert!(row(&output, "acquire").contains(&full.address().to_string()), "{output:?}");
        full.admin().config_set("maxmemory", "0");
    }
}

/// The test key is random, so a check that skipped a shard would pass some of these runs.
fn assert_test_lock_always_fails(url: &str) {
    std::thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| {
                let output = call(url, &["doctor"]).code(1);
                assert!(row(&output, "acquire").starts_with("remedy"), "{output:?}");
            });
        }
    });
}

#[test]
fn doctor_finds_a_shard_that_only_the_client_cannot_use() {
    let cluster = Cluster::start();
    let seed = &cluster.servers()[0];
    let shard = &cluster.servers()[2];
    let url = patient(format!("redis+cluster://{}", seed.address()));
    let tagged = format!("{{{}}}*", cluster.key_at(seed));
    shard.admin().config_set("requirepass", "another");
    assert_test_lock_always_fails(&url);
    let output = call(&url, &["doctor", &tagged]);
    assert!(row(&output, "acquire").starts_with("ok"), "{output:?}");
}

#[test]
fn doctor_finds_a_dead_shard_before_the_cluster_does() {
    let cluster = Cluster::start();
    for server in cluster.servers() {
        server.admin().config_set("cluster-node-timeout", "600000");
    }
    cluster.servers()[2].kill9();
    assert_test_lock_always_fails(&cluster.url());
}

#[test]
fn doctor_fails_a_quorum_of_clusters_only_if_most_have_a_dead_shard() {
    let clusters = std::thread::scope(|scope| {
        [(); 3].map(|()| scope.spawn(Cluster::start)).map(|it| it.join().unwrap())
    });
    for server in clusters.iter().flat_map(Cluster::servers) {
        server.admin().config_set("cluster-node-timeout", "600000");
    }
    let [first, second, sound] = clusters.each_ref().map(|it| it.url());
    // This node gets the commands that are sent to only one.
    let asked = RedisMutex::connect(&first).unwrap().servers().unwrap().remove(0);
    let id = asked.command(&["CLUSTER", "MYID"]).unwrap();
    let is_asked = |node: &&Server| {
        id.bytes() == Some(node.admin().cmd(&["CLUSTER", "MYID"]).text().unwrap().as_bytes())
    };
    clusters[0].servers().iter().find(is_asked).unwrap().kill9();
    clusters[1].owner(0).kill9();
    let single = Server::start();
    let minority = format!("{first} {} {sound}", single.url());
    let majority = format!("{first} {second} {sound}");
    std::thread::scope(|scope| {
        scope.spawn(|| call(&minority, &["doctor"]).code(0).stdout_has("2 of 3 nodes accept"));
        // The test key is random, and most keys still find a majority.
        for _ in 0..3 {
            scope.spawn(|| {
                let output = call(&majority, &["doctor"]).code(1);
                let is_remedy = |line: &str| line.starts_with("remedy") && line.contains("1 of 3");
                assert!(output.stdout.lines().any(is_remedy), "{output:?}");
            });
        }
    });
}

#[test]
fn advice_is_the_same_while_a_replica_is_down() {
    let sentinels = Sentinels::builder().replicas(2).start();
    let urls = ["", "&longest_lease=27", "&acknowledged_by=1"].map(|it| sentinels.url() + it);
    let advice = || urls.each_ref().map(|url| (call(url, &["doctor"]).code, offered_url(url)));
    let before = advice();
    sentinels.replicas()[0].kill9();
    let admin = sentinels.primary().admin();
    until("one is left", || admin.info("replication", "connected_slaves").as_deref() == Some("1"));
    assert_eq!(advice(), before);
}

#[test]
fn new_acknowledged_by_is_told_of_its_first_pause() {
    let primary = Server::start();
    let replicas = [(); 2].map(|()| Server::replica_of(&primary));
    primary.admin().cmd(&["SET", "warm-up", ""]);
    replicas.iter().for_each(|replica| replica.wait_until_caught_up(&primary));
    let output = call(&(primary.bare_url() + "?acknowledged_by=1&longest_lease=15"), &["doctor"]);
    assert!(row(&output, "pause").contains("a pause of 15s begins"), "{output:?}");
    assert!(row(&output, "acquire").starts_with("ok"), "{output:?}");
}

#[test]
fn scripts_without_info_are_warned_of_at_first_use_with_longest_lease() {
    let server = Server::start();
    let url = server.bare_url() + "?longest_lease=15";
    call(&url, &["run", "key", "true"]).code(0).stderr_is("");
    // Clients may still call INFO, because the proxy answers only the scripts that name it.
    let proxy = redismutex_testkit::Proxy::start(server.address());
    let calls_info = |args: &[Vec<u8>]| {
        args[0] == b"EVAL" && String::from_utf8_lossy(&args[1]).contains("'INFO'")
    };
    proxy.rule(Rule::when(Matcher::test(calls_info)).then(Action::Answer("")));
    let url = proxy.bare_url() + "?longest_lease=15";
    call(&url, &["run", "key", "true"]).code(0).stderr_has("may be granted twice");
}

/// The test lock ignores the pause, and so finds a majority that no client would.
#[test]
fn verdict_counts_both_the_full_and_the_paused_node_of_a_quorum() {
    let (servers, urls) = quorum();
    call(&urls, &["pause", "--set-length", "1h", "--yes"]).code(0);
    servers[1].admin().cmd(&["SAVE"]);
    servers[1].restart();
    Terminal::call(&urls, &["doctor"]).shows("\nLocks work");
    Terminal::call(&urls, &["pause"]).shows("\nnew locks are paused on 1 of 3 servers");
    servers[2].admin().config_set("maxmemory", "1");
    let terminal = Terminal::call(&urls, &["doctor"]);
    terminal.shows("1 of 3 nodes accept new locks");
    assert_verdict_is_bad(&terminal);
}

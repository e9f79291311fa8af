//! `pause`, `ls` and the exporter agree on what keeps locks from being granted.

use crate::exporter::Exporter;
use crate::exporter_grants::becomes;
use crate::support::{call, level, one_shard, row, until, url_of};
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Cluster, Proxy, Sentinels, Server, server};

const NO_LOCK: &str = "no lock can be granted";

/// Checks that `pause` and `ls` name the obstacle, and keep their exit codes.
#[track_caller]
fn tools_name(url: &str, obstacle: &str) {
    let proved = call(url, &["pause", "--prove"]).code(0).stdout_has("no pause");
    assert!(!proved.stdout.contains("may be restarted"), "{proved:?}");
    for output in [proved, call(url, &["pause"]), call(url, &["ls"])] {
        output.code(0).stderr_has(NO_LOCK).stderr_has(obstacle);
    }
}

#[test]
fn pause_and_ls_name_a_server_that_refuses_writes() {
    let server = Server::start();
    call(&server.url(), &["pause", "--prove"]).stdout_has("may be restarted").stderr_is("");
    for (setting, obstacle) in [("maxmemory", "OOM"), ("min-replicas-to-write", "NOREPLICAS")] {
        server.admin().config_set(setting, "1");
        tools_name(&server.url(), obstacle);
        server.admin().config_set(setting, "0");
    }
}

#[test]
fn pause_fails_for_a_user_who_may_not_write() {
    let (flavor, _) = server::available().into_iter().next().unwrap();
    let (server, cluster) = (Server::start(), one_shard(flavor));
    for rule in ["-@write", "-set"] {
        let user_at = |server| url_of(server, "reader", &["~*", "&*", "+@all", rule]);
        for url in [user_at(&server), user_at(&cluster).replace("redis://", "redis+cluster://")] {
            for words in [&["pause"][..], &["pause", "--json"], &["pause", "--prove"]] {
                let said = call(&url, words).code(70).stderr_has("missing ACL rules");
                assert!(!said.stdout.contains("may be restarted"), "{said:?}");
            }
            call(&url, &["pause"]).stderr_has("this user can acquire no lock: NOPERM");
        }
    }
}

#[test]
fn refused_release_does_not_speak_of_acquiring() {
    let server = Server::start();
    server.admin().cmd(&["SET", "key", "token"]);
    let url = url_of(&server, "reader", &["~*", "&*", "+@all", "-@write"]);
    for words in [&["--force", "--yes"], &["--value", "token"]] {
        let said = call(&url, &[&["release", "key"], &words[..]].concat()).code(70);
        assert!(!said.stderr.contains("acquire"), "{said:?}");
    }
}

#[test]
fn pause_suggests_no_lost_locks_and_mentions_a_restart_only_at_a_young_server() {
    let server = Server::builder().young().start();
    until("the wait is over", || call(&server.url(), &["pause"]).code == 0);
    let young = call(&format!("{}&longest_lease=1h", server.url()), &["pause"]).code(0).stdout;
    assert!(young.contains("If that was a restart") && !young.contains("lost"), "{young}");
    let url = format!("{}&longest_lease=1", server.url());
    until("the note is gone", || !call(&url, &["pause"]).code(0).stdout.contains("restart"));
}

#[test]
fn replica_that_is_connected_but_applies_no_writes_does_not_count() {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    let url = format!("{}&acknowledged_by=1", primary.url());
    call(&url, &["pause", "--end", "--yes"]).code(0);
    let exporter = Exporter::start(&url);
    becomes(&exporter, 1, "the replica follows");
    let hung = replica.pause();
    primary.admin().cmd(&["SET", "key", "value"]);
    becomes(&exporter, 0, "the replica is behind");
    call(&url, &["pause"]).code(0).stderr_has("0 of the 1 required confirm writes");
    drop(hung);
    becomes(&exporter, 1, "it has caught up");
}

#[test]
fn gauge_is_zero_while_the_server_has_no_room_for_a_new_client() {
    let server = Server::start();
    let admin = server.admin();
    let exporter = Exporter::start(&server.url());
    becomes(&exporter, 1, "it grants");
    admin.config_set("maxclients", "1");
    becomes(&exporter, 0, "it has no room");
    assert!(exporter.tells("redismutex_up 1"));
    admin.config_set("maxclients", "100");
    becomes(&exporter, 1, "it has room");
}

#[test]
fn login_that_fails_only_for_the_trial_changes_no_metric() {
    let server = Server::start();
    let url = url_of(&server, "app", &["~*", "+@all"]);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "pw").unwrap();
    let command = format!("cat {}", file.path().display());
    let fetching =
        Exporter::with_args(&url.replace(":pw@", "@"), &["--password-command", &command]);
    let exporters = [Exporter::start(&url), fetching];
    exporters.iter().for_each(|it| becomes(it, 1, "it grants"));
    server.admin().acl_setuser("app", &["resetpass", ">other"]);
    drop(file);
    let admin = server.admin();
    admin.cmd(&["CONFIG", "RESETSTAT"]);
    until("both have tried a new connection", || {
        for exporter in &exporters {
            assert!(exporter.tells("redismutex_grantable 1") && exporter.tells("redismutex_up 1"));
        }
        admin.calls("hello") > Some(80)
    });
    until("a login is refused", || admin.info("errorstats", "errorstat_WRONGPASS").is_some());
}

#[test]
fn full_server_is_noticed_without_scripts() {
    let server = Server::start();
    let exporter = Exporter::start(&url_of(&server, "reader", &["~*", "+@all", "-@scripting"]));
    server.admin().config_set("maxmemory", "1");
    becomes(&exporter, 0, "it is full");
}

#[test]
fn voter_with_two_names_has_no_two_votes() {
    let servers = [(); 2].map(|()| Server::start());
    let [one, two] = servers.each_ref().map(Server::url);
    let alias = one.replace("127.0.0.1", "localhost");
    becomes(&Exporter::start(&[one, alias, two].join(" ")), 0, "clients reject the quorum");
}

#[test]
fn gauge_is_zero_while_all_sentinels_are_down() {
    let service = Sentinels::builder().replicas(0).start();
    let exporter = Exporter::start(&service.url());
    becomes(&exporter, 1, "it grants");
    service.sentinels().iter().for_each(Server::kill9);
    becomes(&exporter, 0, "no new client finds the primary");
}

#[test]
fn pause_names_a_primary_that_nobody_confirms() {
    let service = Sentinels::builder().replicas(1).start();
    call(&service.url(), &["pause", "--end", "--yes"]).code(0);
    service.replicas()[0].kill9();
    service.sentinels()[1..].iter().for_each(Server::kill9);
    until("it is unconfirmed", || call(&service.url(), &["pause"]).stderr.contains(NO_LOCK));
    call(&service.url(), &["pause"]).code(0).stderr_has("may be cut off");
}

#[test]
fn ls_shows_the_pause_of_a_voter_only_if_it_decides_the_majority() {
    let servers = [Server::start(), Server::builder().young().start(), Server::start()];
    let [dying, young, granting] = servers.each_ref().map(|it| it.url() + "&longest_lease=600");
    let url = format!("{dying} {young}&after_restart=always_pause {granting}");
    assert!(!call(&url, &["ls"]).code(0).stdout.contains("paused"));
    servers[0].kill9();
    call(&url, &["ls"]).code(0).stdout_has("paused for");
}

#[test]
fn ls_shows_the_pause_of_any_shard() {
    let cluster = Cluster::builder().replicas(1).start();
    call(&cluster.url(), &["pause", "--end", "--yes"]).code(0);
    // `ls` inspects this key, so its shard's pause would be no test.
    let inspected = cluster.owner_of_key("redismutex:unused").port();
    let mut primaries = cluster.servers().iter().filter(|it| it.is_primary());
    let primary = primaries.find(|it| it.port() != inspected).unwrap();
    call(&cluster.url(), &["run", &cluster.key_at(primary), "true"]).code(0);
    primary.kill9();
    cluster.failover(primary, Failover::Takeover);
    until("the pause has begun", || {
        call(&format!("{}&longest_lease=600", cluster.url()), &["pause", "--prove"]).code == 1
    });
    call(&cluster.url(), &["ls"]).code(0).stdout_has("paused for");
}

#[test]
fn doctor_is_unavailable_if_only_its_first_connection_has_room() {
    let server = Server::start();
    let admin = server.admin();
    until("only this test is connected", || {
        admin.info("clients", "connected_clients").as_deref() == Some("1")
    });
    admin.config_set("maxclients", "2");
    call(&server.url(), &["doctor"]).code(69).stderr_has("max number of clients");
}

#[test]
#[cfg(target_os = "linux")]
fn own_limit_on_files_is_no_obstacle_for_other_clients() {
    let server = Server::start();
    for (files, name) in (5..12).flat_map(|it| ["ls", "pause", "doctor"].map(|name| (it, name))) {
        let mut command = std::process::Command::new("prlimit");
        command.args([&format!("--nofile={files}"), env!("CARGO_BIN_EXE_redismutex"), name]);
        let output = command.env("REDISMUTEX_URL", server.url()).output().unwrap();
        let said = crate::support::CommandOutput::from(output);
        assert!(!said.stderr.contains(NO_LOCK), "{name}, {files}: {said:?}");
        assert!(!said.stdout.contains("stopped answering"), "{name}, {files}: {said:?}");
    }
}

#[test]
fn pause_names_each_failed_voter_once_in_a_message() {
    let servers = [(); 3].map(|()| Server::start());
    let mut urls = servers.each_ref().map(|it| url_of(it, "app", &["~*", "+@all"]));
    urls[2] = urls[2].replace(":pw@", ":wrong@");
    servers[1].admin().config_set("maxmemory", "1");
    servers[0].admin().config_set("maxmemory", "1");
    let said = call(&urls.join(" "), &["pause"]).stderr_has("WRONGPASS").stderr_has(NO_LOCK);
    let port = format!(":{}/", servers[2].port());
    assert!(said.stderr.lines().all(|line| line.matches(&port).count() <= 1), "{said:?}");
}

#[test]
fn doctor_warns_of_a_mix_if_the_urls_of_a_quorum_differ() {
    let servers = [(); 3].map(|()| Server::start());
    let doctor = |first: &str, others: &str| {
        let [one, two, three] = servers.each_ref().map(Server::url);
        call(&format!("{one}{first} {two}{others} {three}{others}"), &["doctor"])
    };
    for others in ["", "&longest_lease=20"] {
        let said = doctor("&longest_lease=10", others);
        assert!(level(&said, "mix") == "warning" && row(&said, "mix").contains("longest_lease"));
    }
    assert!(!doctor("", "").stdout.contains(" mix "));
}

#[test]
fn ls_waits_only_for_a_replica_that_lags() {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    let url = format!("{}&acknowledged_by=1", primary.url());
    call(&url, &["pause", "--end", "--yes"]).code(0);
    let proxy = Proxy::start(primary.address());
    let asks = Matcher::test(|args| args == [b"INFO".to_vec(), b"replication".to_vec()]);
    // A healthy replica is behind like this until its next report.
    let info = "role:master\r\nconnected_slaves:1\r\nmaster_repl_offset:9\r\n\
                slave0:ip=127.0.0.1,port=1,state=online,offset=1,lag=1\r\n";
    let reply = format!("${}\r\n{info}\r\n", info.len()).leak();
    proxy.rule(Rule::when(asks).then(Action::Answer(reply)));
    let said = call(&format!("{}&acknowledged_by=1", proxy.url()), &["ls"]).code(0);
    assert!(!said.stderr.contains(NO_LOCK), "{said:?}");

    let _hung = replica.pause();
    primary.admin().cmd(&["SET", "key", "value"]);
    until("the lag shows", || call(&url, &["ls"]).stderr.contains("0 of the 1 required"));
}

#[test]
fn ls_names_a_server_that_holds_back_writes() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    server.admin().cmd(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    call(&proxy.bare_url(), &["ls"]).code(0).stderr_has(NO_LOCK);
}

/// A second connection waits for a back-off unless a request has succeeded on the first.
#[test]
fn ls_inspects_an_idle_server_before_it_connects_again() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    call(&proxy.url(), &["ls"]).code(0);
    let words: Vec<_> = proxy.log().into_iter().flatten().collect();
    let inspection = words.iter().position(|word| word == b"redismutex:unused").unwrap();
    let last_handshake = words.iter().rposition(|word| word == b"HELLO").unwrap();
    assert!(inspection < last_handshake);
}

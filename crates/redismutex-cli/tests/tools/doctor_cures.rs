//! No advice of `doctor` does harm, and none is printed twice.

use crate::support::{Terminal, call, checked, cures, offered_url, paste, until, url_of};
use redismutex_testkit::{ManualSentinel, Sentinels, Server};

fn assert_grants(url: &str) {
    call(url, &["pause", "--end", "--yes"]);
    call(url, &["run", "-w", "20", "key", "true"]).code(0);
}

#[test]
fn full_cache_is_not_told_to_stop_evicting_at_once() {
    let server = Server::builder().arg("maxmemory-policy", "allkeys-lru").start();
    let admin = server.admin();
    admin.cmd(&["EVAL", "for n = 1, 4000 do redis.call('SET', n, string.rep('x', 1000)) end", "0"]);
    admin.config_set("maxmemory", "100mb");
    assert!(cures(&server.url()).concat().contains("noeviction"));
    admin.config_set("maxmemory", "4mb");
    assert!(!cures(&server.url()).concat().contains("noeviction"));
    call(&server.url(), &["doctor"]).code(1).stdout_has("it is nearly full");
}

#[test]
fn only_the_voter_with_replicas_gets_an_acknowledgement() {
    let servers = [(); 3].map(|()| Server::start());
    let _replicas = [(); 2].map(|()| Server::replica_of(&servers[1]));
    let [one, two, three] = servers.each_ref().map(Server::url);
    for own in ["", "&acknowledged_by=1"] {
        let urls = format!("{one} {two}{own} {three}");
        let cured = offered_url(&urls).unwrap();
        let values: Vec<_> =
            cured.split(' ').map(|url| url.split_once("_by=").unwrap().1).collect();
        assert_eq!(values, ["0", "1", "0"]);
        assert_grants(&cured);
        assert!(!call(&cured, &["doctor"]).code(0).stdout.contains(" mix "));
    }
}

#[test]
fn voter_that_replicates_another_is_told_to_become_independent() {
    let servers = [(); 4].map(|()| Server::start());
    let replica = Server::replica_of(&servers[0]);
    for others in [&servers[..2], &servers] {
        let urls = Vec::from_iter(others.iter().chain([&replica]).map(Server::url)).join(" ");
        assert_eq!(offered_url(&urls), None);
        for tool in ["doctor", "pause"] {
            let said = call(&urls, &[tool]);
            let text = said.stdout + &said.stderr;
            assert!(text.contains("independent"), "{text}");
            assert!(!text.contains("connect to the primary"), "{text}");
            assert!(!text.contains("set acknowledged_by"), "{text}");
        }
    }
    replica.promote();
    let urls = [&servers[0], &servers[1], &replica].map(Server::url).join(" ");
    assert_eq!(offered_url(&urls), None);
    call(&urls, &["run", "-n", "key", "true"]).code(0);
}

#[test]
fn no_acknowledgement_is_offered_whose_pause_a_quorum_cannot_spare() {
    let servers = [(); 3].map(|()| Server::start());
    let _replicas = [(); 2].map(|()| Server::replica_of(&servers[0]));
    let urls = servers.each_ref().map(Server::url).join(" ");
    servers[2].admin().config_set("maxmemory", "1");
    assert_eq!(offered_url(&urls), None);
    servers[2].admin().config_set("maxmemory", "0");
    call(&offered_url(&urls).unwrap(), &["run", "-n", "key", "true"]).code(0);
    servers[2].kill9();
    assert_eq!(offered_url(&urls), None);
}

#[test]
fn no_acknowledgement_is_offered_while_the_replicas_apply_no_writes() {
    let primary = Server::start();
    let replicas = [(); 3].map(|()| Server::replica_of(&primary));
    // `doctor` waits this long for a replica that applies no writes.
    let timeout = "reply_timeout=8";
    let url = format!("redis://{}?acknowledged_by=1&longest_lease=1&{timeout}", primary.address());
    assert_grants(&url);
    for replica in &replicas[1..] {
        replica.admin().cmd(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    }
    assert_grants(&url);
    let said = call(&url, &["doctor"]).code(1).stdout_has("would stop locks now");
    assert!(!said.stdout.contains("acknowledged_by=2"), "{said:?}");
}

#[test]
fn url_to_paste_keeps_every_other_parameter_and_no_secret() {
    let primary = Server::builder().login("app", "s3cret").start();
    let monitor = ["monitor", "a/b?c#d", "127.0.0.1", &primary.port().to_string(), "1"];
    let sentinel = Server::builder().sentinel().start();
    sentinel.admin().cmd(&[&["SENTINEL"], &monitor[..]].concat());
    let kept = "fence_retention=90s&reply_timeout=45&client_name=a%26b&socket_timeout=7";
    let address = format!("redis+sentinel://{}/a%2Fb%3Fc%23d/2", sentinel.address());
    let url = format!("{address}?username=app&after_restart=local&{kept}&password=s3cret");
    assert_eq!(offered_url(&url), Some(format!("{address}?{kept}")));
    assert!(!format!("{:?}", checked(&url)).contains("s3cret"));
}

#[test]
fn each_command_is_printed_once() {
    let server = Server::builder().arg("maxmemory", "1gb").arg("maxmemory-policy", "allkeys-lru");
    let server = server.start();
    let sentinel = ManualSentinel::start(server.address());
    let _replica = Server::replica_of(&server);
    let url = sentinel.url() + "&after_restart=local&expiry=15&longest_lease=15";
    let mut terminal = Terminal::call(&url, &["doctor"]);
    terminal.shows("could not be made");
    terminal.ends(1);
    for shown in [terminal.shown(), call(&url, &["doctor"]).stdout, cures(&url).join("\n")] {
        for command in ["SET appendonly yes", "SET maxmemory-policy noeviction", "lease=27"] {
            assert_eq!(shown.matches(command).count(), 1, "{command}: {shown}");
        }
    }
}

/// Memorystore answers NOPERM to every command that it blocks.
#[test]
fn denied_config_gets_no_command() {
    let server = Server::builder().arg("maxmemory-policy", "allkeys-lru").start();
    assert_eq!(cures(&url_of(&server, "app", &["~*", "&*", "+@all", "-config"])), [""; 0]);
}

#[test]
fn rules_to_paste_are_accepted_for_a_prefix_with_a_space() {
    let server = Server::start();
    let url = url_of(&server, "app", &["~other:*", "&*", "+@all"]);
    let said = call(&url, &["doctor", "--json", "my app:*"]).stdout;
    for row in said.lines().map(crate::support::json) {
        row["cure"].as_array().unwrap().iter().for_each(|it| _ = paste(it.as_str().unwrap(), &url));
    }
    call(&url, &["run", "my app:1", "true"]).code(0).stderr_is("");
}

#[test]
fn stranger_at_the_port_of_a_replica_gets_nothing_after_info() {
    let [primary, stranger] = [(); 2].map(|()| Server::start());
    let replica = Server::replica_of(&primary);
    replica.admin().config_set("replica-announce-port", &stranger.port().to_string());
    replica.admin().cmd(&["CLIENT", "KILL", "TYPE", "master"]);
    let line = || primary.admin().info("replication", "slave0").unwrap_or_default();
    until("it is listed anew", || line().contains(&format!("port={},", stranger.port())));
    stranger.admin().cmd(&["CONFIG", "RESETSTAT"]);
    let said = call(&primary.url(), &["doctor"]);
    let stats = stranger.admin().cmd(&["INFO", "commandstats"]).text().unwrap().to_owned();
    let commands = stats.lines().filter_map(|it| it.strip_prefix("cmdstat_")?.split(':').next());
    let harmless =
        ["hello", "info", "ping", "config|resetstat", "client|setinfo", "client|setname"];
    assert_eq!(commands.filter(|it| !harmless.contains(it)).collect::<Vec<_>>(), [""; 0]);
    said.code(0).stdout_has("does not follow this primary");
}

mod sentinel {
    use super::*;

    #[test]
    fn min_replicas_is_withheld_while_no_replica_follows() {
        let sentinels = Sentinels::builder().replicas(2).start();
        let url = sentinels.url() + "&expiry=15&longest_lease=27";
        assert!(cures(&url).concat().contains("min-replicas-to-write 1"));
        sentinels.replicas().into_iter().for_each(Server::kill9);
        let admin = sentinels.primary().admin();
        until("none is left", || admin.info("replication", "connected_slaves").unwrap() == "0");
        call(&url, &["doctor"]).code(1).stdout_has("too few replicas follow it");
        for url in [sentinels.url(), url] {
            cures(&url).iter().for_each(|cure| _ = paste(cure, &url));
            assert_grants(&url);
        }
    }
}

//! `doctor` warns of two holders wherever a protection is missing, and never in a line with `ok`.

use crate::support::{
    CommandOutput, ERA_RULE, LINEAGE_RULE, call, keyspace, level, on_each_version, row, url_of,
};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Cluster, ManualSentinel, Proxy, Server, patient};

const RISK: &str = "two holders";
const PRODUCTION: &str = "&expiry=15&longest_lease=15&after_restart=always_pause";
const ONLY_FAILOVER: &str = "so a failover can give";
const ALSO_RESTART: &str = "so a restart or a failover can give";

fn doctor(url: &str) -> CommandOutput {
    let said = call(&patient(url), &["doctor", "app:*"]);
    let approves = |line: &str| line.starts_with("ok") && line.contains(RISK);
    assert!(!said.stdout.lines().any(approves), "{said:?}");
    said
}

#[track_caller]
fn assert_warns(said: &CommandOutput, check: &str) {
    assert!(level(said, check) == "remedy" && row(said, check).contains(RISK), "{said:?}");
}

#[track_caller]
fn assert_falls_back(said: &CommandOutput, refused: &str) {
    assert_warns(said, "fallback");
    for words in [refused, "restart the running clients"] {
        assert!(row(said, "fallback").contains(words), "no {words:?} in {said:?}");
    }
}

/// A proxy that answers `INFO server` with `info`.
fn with_info(server: &Server, info: &'static str) -> Proxy {
    let proxy = Proxy::start(server.address());
    let asks = Matcher::test(|args| args == [b"INFO".to_vec(), b"server".to_vec()]);
    proxy.rule(Rule::when(asks).then(Action::Answer(info)));
    proxy
}

#[test]
fn only_a_url_that_skips_or_shortens_the_wait_gets_a_warning() {
    let server = Server::start();
    let sentinel = ManualSentinel::start(server.address());
    assert_warns(&doctor(&(server.url() + "&after_restart=grant_at_once")).code(1), "settings");
    for url in [server.url(), sentinel.url()] {
        for query in ["", "&longest_lease=15", "&longest_lease=15&acknowledged_by=0"] {
            let said = doctor(&format!("{url}{query}"));
            assert!(!said.stdout.contains(" settings "), "{said:?}");
        }
        for query in ["&after_restart=local", "&after_failover=grant_at_once"] {
            let said = doctor(&format!("{url}{query}")).code(1);
            assert_warns(&said, "settings");
            assert_eq!(level(&said, "unplanned"), "ok", "{said:?}");
        }
    }
}

#[test]
fn production_url_gets_no_warning_on_sound_servers() {
    on_each_version(|flavor| {
        let servers = [(); 3].map(|()| Server::builder().flavor(flavor).start());
        let urls = servers.each_ref().map(|server| server.url() + PRODUCTION);
        let cluster = Cluster::builder().flavor(flavor).start();
        for url in [&urls[0], &urls.join(" "), &(cluster.url() + PRODUCTION)] {
            let said = doctor(url).code(0);
            assert!(!said.stdout.contains(RISK), "{said:?}");
        }
    });
}

#[test]
fn each_denied_command_of_a_fallback_gets_a_warning() {
    on_each_version(|flavor| {
        let server = [Server::builder().flavor(flavor).start()];
        for (rule, refused) in [
            ("-eval", "EVAL"),
            ("-@scripting", "EVAL"),
            ("-time", "TIME"),
            ("-info", "INFO"),
            ("-@sortedset", "ZRANGE"),
            ("-zadd", "ZADD"),
            ("-zremrangebyscore", "ZREMRANGEBYSCORE"),
            ("-exists", "EXISTS"),
            ("-pexpire", "PEXPIRE"),
        ] {
            let url = url_of(&server[0], "app", &["~*", "&*", "+@all", rule]);
            assert_falls_back(&doctor(&(url + PRODUCTION)), refused);
        }
        assert!(!keyspace(&server).keys().any(|(_, key)| key.ends_with(":era")));
    });
}

#[test]
fn each_renamed_command_of_a_fallback_gets_a_warning() {
    for command in ["EVAL", "TIME", "PEXPIRE", "ZADD"] {
        let server = Server::builder().without(command).start();
        assert_falls_back(&doctor(&(server.url() + PRODUCTION)), command);
    }
}

#[test]
fn each_denied_key_of_a_fallback_gets_a_warning() {
    let server = Server::start();
    for (allowed, refused) in [("~redismutex:{app:*", "redismutex:{0}:era"), (ERA_RULE, "own keys")]
    {
        let url = url_of(&server, "app", &["~app:*", allowed, LINEAGE_RULE, "&*", "+@all"]);
        assert_falls_back(&doctor(&(url + PRODUCTION)).code(1), refused);
    }
}

#[test]
fn fallback_at_one_shard_or_voter_names_it() {
    let cluster = Cluster::start();
    let voters = [(); 3].map(|()| Server::start());
    let quorum = voters.each_ref().map(Server::url).join(" ");
    for (url, server) in [(cluster.url(), &cluster.servers()[2]), (quorum, &voters[2])] {
        server.admin().acl_setuser("default", &["-zremrangebyscore"]);
        assert_falls_back(&doctor(&url).code(1), &server.address().to_string());
    }
}

#[test]
fn fallback_survives_a_restart_only_with_the_whole_wait_and_an_uptime() {
    let server = Server::builder().without("ZREMRANGEBYSCORE").start();
    let without_uptime = with_info(&server, "run_id:1\r\n");
    for (url, risk) in [
        (server.url() + PRODUCTION, ONLY_FAILOVER),
        (server.url() + "&acknowledged_by=1", ONLY_FAILOVER),
        (server.url(), ONLY_FAILOVER),
        (server.url() + "&after_restart=local", ALSO_RESTART),
        (without_uptime.url() + PRODUCTION, ALSO_RESTART),
    ] {
        assert_falls_back(&doctor(&url), risk);
    }
}

#[test]
fn info_without_a_run_id_or_an_uptime_gets_a_warning() {
    let server = Server::start();
    for (info, query, check) in [
        ("uptime_in_seconds:999\r\n", "&longest_lease=15", "unplanned"),
        ("uptime_in_seconds:999\r\n", "&acknowledged_by=1", "info"),
        ("run_id:1\r\n", PRODUCTION, "uptime"),
        ("run_id:1\r\nuptime_in_seconds:999\r\n", PRODUCTION, "uptime"),
    ] {
        let proxy = with_info(&server, info);
        assert_warns(&doctor(&(proxy.url() + query)), check);
    }
}

#[test]
fn unsafe_settings_of_the_servers_name_the_risk() {
    let primary = Server::start();
    let _replica = Server::replica_of(&primary);
    let sentinel = ManualSentinel::start(primary.address());
    for (name, value) in [
        ("maxmemory-policy", "allkeys-lru"),
        ("replica-read-only", "no"),
        ("replica-priority", "0"),
        ("repl-backlog-ttl", "1"),
    ] {
        primary.admin().config_set(name, value);
    }
    let said = doctor(&(sentinel.url() + PRODUCTION));
    for check in ["eviction", "planned", "read-only", "priority", "margin"] {
        assert_warns(&said, check);
    }
    assert_warns(&doctor(&(primary.url() + "&acknowledged_by=0")), "replication");
}

#[test]
fn times_that_look_like_milliseconds_get_a_warning() {
    let server = Server::start();
    let said = |query: &str| call(&format!("{}?{query}", server.bare_url()), &["doctor"]).code(0);
    for (query, remedy) in [
        ("expiry=15000", "expiry=15000ms"),
        ("expiry=1500", "expiry=1500ms"),
        ("expiry=15&longest_lease=27000", "longest_lease=27000ms"),
        ("reply_timeout=5000", "reply_timeout=5000ms"),
    ] {
        let said = said(query);
        assert_eq!(level(&said, "units"), "warning");
        let text = row(&said, "units");
        assert!(text.contains("seconds") && text.contains(remedy), "{said:?}");
    }
    for meant in ["expiry=15", "expiry=15000ms", "expiry=3600", "expiry=4h", "expiry=15000s"] {
        assert!(!said(&format!("{meant}&reply_timeout=45")).stdout.contains(" units "), "{meant}");
    }
}

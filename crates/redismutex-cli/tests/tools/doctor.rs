//! `doctor`, on servers and as users that have something wrong with them.

use crate::support::{
    ERA_RULE, LEASES_RULE, TAGS_RULE, Terminal, acl_advice, call, json, level, offered_url, url_of,
};
use redismutex_testkit::{Cluster, RealProxy, Sentinels, Server};

#[test]
fn all_is_well_and_nothing_is_left_behind() {
    let server = Server::start();
    let output = call(&server.url(), &["doctor"]);
    assert_eq!(output.code, 0, "{output:?}");
    let fine = "server acquire scripting extend channels release look eviction replication clock";
    for check in fine.split(' ') {
        assert_eq!(level(&output, check), "ok", "{check}: {output:?}");
    }
    // The server of a test saves nothing.
    assert_eq!(level(&output, "persistence"), "warning");
    let is_row = |line: &str| line.starts_with("ok ") || line.starts_with("warning ");
    assert!(output.stdout.lines().all(is_row), "{output:?}");
    Terminal::call(&server.url(), &["doctor"]).ends_with_line(
        0,
        "Locks work, but a restart or a failover can end them. 2 warnings: persistence, cache.",
    );
    assert_eq!(server.admin().keys_matching("*doctor*"), [""; 0]);

    let lines = call(&server.url(), &["doctor", "--json"]).code(0).stdout;
    assert!(lines.lines().all(|line| json(line).is_object()), "{lines}");
    assert_eq!(lines.lines().count(), output.stdout.lines().count());
    let first: serde_json::Value = serde_json::from_str(lines.lines().next().unwrap()).unwrap();
    assert_eq!((&first["check"], &first["level"]), (&"persistence".into(), &"warning".into()));
}

#[test]
fn eviction_needs_a_remedy() {
    let server = Server::start();
    server.admin().config_set("maxmemory-policy", "allkeys-lru");
    call(&server.url(), &["doctor"]).code(1).stdout_has("without a memory limit");
    server.admin().config_set("maxmemory", "100mb");
    let output = call(&server.url(), &["doctor"]);
    assert_eq!((output.code, &*level(&output, "eviction")), (1, "remedy"), "{output:?}");
    assert!(output.stdout.contains("maxmemory-policy noeviction"), "{output:?}");
    Terminal::call(&server.url(), &["doctor"])
        .shows("\nLocks work, but two holders are possible. 1 error to remedy: eviction.");
}

#[test]
fn records_that_take_much_of_maxmemory_are_a_warning() {
    let server = Server::start();
    server.admin().config_set("maxmemory", "16mb");
    assert_eq!(level(&call(&server.url(), &["doctor"]), "records"), "ok");
    let fill = "for n = 1, 30000 do
        redis.call('SET', 'redismutex:{' .. n .. '}:grant', string.rep('1', 60), 'EX', 600) end";
    server.admin().cmd(&["EVAL", fill, "0"]);
    let output = call(&server.url(), &["doctor"]);
    assert_eq!((output.code, &*level(&output, "records")), (0, "warning"), "{output:?}");
    assert!(output.stdout.contains("fence_retention"), "{output:?}");
}

#[test]
fn sentinels_that_name_different_primaries_fail_the_check() {
    let primaries = [Server::start(), Server::start()];
    let [one, other] = primaries.each_ref().map(|primary| {
        let monitor = format!("monitor locks 127.0.0.1 {} 1", primary.port());
        Server::builder().sentinel().arg("sentinel", monitor).start()
    });
    let url = format!("redis+sentinel://{},{}/locks", one.address(), other.address());
    let output = call(&url, &["doctor"]);
    assert!(output.code != 0 && format!("{output:?}").contains("Sentinels disagree"), "{output:?}");
}

#[test]
fn a_server_that_is_set_up_as_a_cache_gets_the_cost_and_the_cure() {
    let server = Server::start();
    let doctor = |query: &str| call(&format!("{}{query}", server.url()), &["doctor"]);
    let output = doctor("&longest_lease=15");
    assert_eq!((output.code, &*level(&output, "cache")), (0, "warning"), "{output:?}");
    let words = output.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("new locks for 15s") && words.contains("CONFIG SET appendonly yes"));
    assert!(!words.contains("grant_at_once"), "no cure may add a risk of two holders: {words}");
    assert_eq!(level(&doctor("&after_failover=grant_at_once"), "cache"), "ok");

    server.admin().config_set("save", "3600 1");
    assert!(!doctor("").stdout.contains("cache"));
    server.admin().config_set("maxmemory", "100mb");
    server.admin().config_set("maxmemory-policy", "allkeys-lru");
    assert_eq!(level(&doctor(""), "cache"), "warning");
}

#[test]
fn an_append_only_file_is_persistence() {
    let server = Server::start();
    server.admin().config_set("appendonly", "yes");
    assert_eq!(level(&call(&server.url(), &["doctor"]), "persistence"), "ok");
}

#[test]
fn a_user_without_channels_is_told_that_waiters_poll() {
    let server = Server::start();
    for rules in [
        &["~*", "+@all", "resetchannels"],
        &["~*", "+@all", "-subscribe"],
        &["~*", "+@all", "-publish"],
    ] {
        let rules = [&["&*"], &rules[..]].concat();
        let output = call(&url_of(&server, "quiet", &rules), &["doctor"]);
        assert_eq!(
            (output.code, &*level(&output, "channels")),
            (0, "warning"),
            "{rules:?}: {output:?}"
        );
        assert_eq!(level(&output, "release"), "ok");
    }
}

/// As on a sharded service behind one address, which refuses a channel outside the key's slot.
#[test]
fn scripts_that_cannot_publish_are_reported() {
    use redismutex_testkit::proxy::{Action, Matcher, Proxy, Rule};
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let publishes =
        Matcher::test(|args| args[0] == b"EVAL" && args.last().unwrap() == b"redismutex:doctor");
    proxy.rule(Rule::when(publishes).then(Action::Refuse(
        "ERR Script attempted to access keys that do not hash to the same slot",
    )));
    let output = call(&proxy.url(), &["doctor"]);
    assert_eq!((output.code, &*level(&output, "channels")), (0, "warning"), "{output:?}");
}

#[test]
fn a_user_who_cannot_lock_is_told_the_remedy() {
    let server = Server::start();
    let may_not: [&[&str]; 4] = [
        &["~*", "&*", "+@all", "-set", "-evalsha"],
        &["~*", "&*", "+@read"],
        &["~*", "&*", "+@all", "-set"],
        &["~*", "&*", "+@read", "+@connection"],
    ];
    for rules in may_not {
        let output = call(&url_of(&server, "weak", rules), &["doctor"]);
        assert_eq!(
            (output.code, &*level(&output, "acquire")),
            (1, "remedy"),
            "{rules:?}: {output:?}"
        );
    }
    let rules = ["~app:*", ERA_RULE, LEASES_RULE, "&*", "+@all"];
    let output = call(&url_of(&server, "tenant", &rules), &["doctor", "app:*"]);
    assert_eq!(
        (output.code, &*level(&output, "scripting")),
        (1, "warning"),
        "no queue: {output:?}"
    );
    assert_eq!(server.admin().keys_matching("*doctor*"), [""; 0]);
}

#[test]
fn doctor_says_whether_once_will_fail() {
    let server = Server::start();
    let rules = ["~app:*", TAGS_RULE, ERA_RULE, LEASES_RULE, "+@all", "-@dangerous", "+info"];
    for (more, code, expected) in [(&[][..], 1, "warning"), (&["~redismutex:{app:*"], 0, "ok")] {
        let url = url_of(&server, "app", &[&rules, more].concat());
        let output = call(&url, &["doctor", "app:*"]);
        assert_eq!((output.code, &*level(&output, "once")), (code, expected), "{output:?}");
        let advice = acl_advice(&output, "app").concat();
        assert_eq!(advice.contains(&"~redismutex:{app:*"), more.is_empty());
        let ran = call(&url, &["once", "--every", "1d", "app:1", "true"]);
        assert_eq!(ran.code == 0, expected == "ok", "{ran:?}");
    }
    assert_eq!(server.admin().keys_matching("*doctor*"), [""; 0]);
}

#[test]
fn doctor_warns_when_the_acl_denies_a_check() {
    let server = Server::start();
    let rules = ["~*", "&*", "+@all", "-info", "-config", "-scan"];
    let output = call(&url_of(&server, "modest", &rules), &["doctor"]);
    assert_eq!((output.code, &*level(&output, "unplanned")), (1, "remedy"), "{output:?}");
    for check in ["look", "eviction", "replication", "persistence"] {
        assert_eq!(level(&output, check), "warning", "{check}: {output:?}");
    }
    assert!(!output.stdout.contains("pw"), "{output:?}");
}

#[test]
fn doctor_tries_a_key_that_this_user_may_use() {
    let server = Server::start();
    let rules = ["~app:*", "~redismutex:{app:*", TAGS_RULE, ERA_RULE, LEASES_RULE, "&*", "+@all"];
    let output = call(&url_of(&server, "app", &rules), &["doctor"]);
    assert_eq!((output.code, &*level(&output, "acquire")), (0, "ok"), "{output:?}");
    // One that may not read its own ACL has to say which keys are its own.
    let url = url_of(&server, "app", &[&rules[..], &["-@admin"]].concat());
    let unsaid = call(&url, &["doctor"]);
    assert!(unsaid.code == 1 && unsaid.stdout.contains("doctor 'app:*'"), "{unsaid:?}");
    assert_eq!(call(&url, &["doctor", "app:*"]).code, 0);
    let vague = call(&url, &["doctor", "app"]);
    assert!(vague.code == 2 && vague.stderr.contains("'app:*'"), "{vague:?}");
}

#[test]
fn doctor_asks_for_replicas_that_a_primary_has_to_reach() {
    let sentinels = Sentinels::builder().replicas(2).start();
    let url = sentinels.url() + "&expiry=15&longest_lease=27";
    let output = call(&url, &["doctor"]).code(1).stdout_has("min-replicas-to-write 1");
    assert_eq!(level(&output, "replication"), "remedy", "{output:?}");
    sentinels.servers().iter().for_each(|it| it.admin().config_set("min-replicas-to-write", "1"));
    let output = call(&url, &["doctor"]);
    assert_eq!(level(&output, "replication"), "ok", "{output:?}");
}

#[test]
fn doctor_compares_the_replicas_with_acknowledged_by() {
    let server = Server::start();
    let output = call(&format!("{}&acknowledged_by=1", server.url()), &["doctor"]);
    assert_eq!(level(&output, "replication"), "remedy", "{output:?}");
    assert!(output.stdout.contains("acknowledged_by=1 of 0 connected"), "{output:?}");
}

#[test]
fn doctor_looks_at_every_server_of_a_cluster() {
    let cluster = Cluster::start();
    let output = call(&cluster.url(), &["doctor"]);
    assert_eq!((output.code, &*level(&output, "slots")), (0, "ok"), "{output:?}");
    let last = cluster.owner(16383);
    last.admin().config_set("maxmemory-policy", "allkeys-lru");
    let output = call(&cluster.url(), &["doctor"]);
    let named = format!("127.0.0.1:{}: allkeys-lru", last.port());
    assert!(output.stdout.contains(&named), "{named} is not in {output:?}");
}

#[test]
fn doctor_looks_at_every_server_that_votes() {
    let servers = [Server::start(), Server::start(), Server::start()];
    servers[2].admin().config_set("maxmemory-policy", "allkeys-lru");
    let urls = servers.each_ref().map(Server::url).join(" ");
    let output = call(&urls, &["doctor"]);
    assert!(
        output.stdout.contains(&format!("{}: allkeys-lru", servers[2].bare_url())),
        "{output:?}"
    );
    // All are on this host.
    assert_eq!(level(&output, "quorum"), "warning", "{output:?}");
    servers[2].kill9();
    let output = call(&urls, &["doctor"]);
    assert!(output.code == 0 && output.stdout.contains("does not answer"), "{output:?}");
}

#[test]
fn cluster_that_stops_with_one_shard_gets_a_warning() {
    let cluster = Cluster::start();
    for server in cluster.servers() {
        server.admin().config_set("cluster-require-full-coverage", "yes");
    }
    let output = call(&cluster.url(), &["doctor"]);
    assert_eq!((output.code, &*level(&output, "slots")), (0, "warning"), "{output:?}");
}

#[test]
fn proxy_that_closes_at_unknown_commands_grants_locks_but_hides_restarts() {
    let server = Server::start();
    let Some(proxy) = RealProxy::twemproxy(&server) else { return };
    let output = call(&proxy.url(), &["doctor"]);
    assert_eq!((output.code, &*level(&output, "release")), (1, "ok"), "{output:?}");
    assert!(output.stderr.contains("Locks work, but two holders are possible"), "{output:?}");
    assert_eq!(level(&output, "unplanned"), "remedy", "{output:?}");
    assert!(output.stdout.contains("goes unnoticed"), "{output:?}");
}

#[test]
fn writable_replica_needs_a_remedy() {
    let server = Server::start();
    assert_eq!(level(&call(&server.url(), &["doctor"]), "read-only"), "ok");
    server.admin().config_set("replica-read-only", "no");
    let output = call(&server.url(), &["doctor"]);
    assert_eq!(level(&output, "read-only"), "remedy");
    assert!(output.stdout.contains("CONFIG SET replica-read-only yes"), "{output:?}");
}

#[test]
fn commands_that_scripts_may_not_use_are_named() {
    let server = Server::start();
    assert_eq!(level(&call(&server.url(), &["doctor"]), "commands"), "ok");
    for (command, expected) in
        [("INFO", "remedy"), ("TIME", "remedy"), ("PUBSUB", "warning"), ("EVALSHA", "warning")]
    {
        let server = Server::builder().without(command).start();
        let output = call(&server.url(), &["doctor"]);
        let found: Vec<_> =
            output.stdout.lines().filter(|it| it.contains(" does not work: ")).collect();
        assert!(found.len() == 1 && found[0].contains(command), "{command}: {output:?}");
        assert_eq!(level(&output, "commands"), expected);
    }
}

#[test]
fn offered_url_of_a_unix_socket_works() {
    let server = Server::start();
    let separator = if server.unix_url().contains('?') { '&' } else { '?' };
    let url = offered_url(&format!("{}{separator}after_restart=local", server.unix_url())).unwrap();
    assert_eq!(call(&url, &["ls"]).code, 0, "{url}");
}

#[test]
fn longest_lease_alone_sets_the_pause_of_a_cache() {
    let server = Server::start();
    let output = call(&format!("{}&longest_lease=4", server.url()), &["doctor"]);
    let output =
        output.stdout_has("pause new locks for 4.0s - ").stdout_has("new locks wait for 4.0s\n");
    assert!(!output.stdout.contains("or longer"), "{output:?}");
    call(&server.url(), &["doctor"]).stdout_has("or for the longest expiry or timeout");
}

#[test]
fn server_that_refuses_config_gets_the_names_of_its_settings() {
    let managed = Server::builder().without("CONFIG").arg("maxmemory", "100mb");
    let managed = managed.arg("maxmemory-policy", "allkeys-lru").start();
    let replicas = [(); 2].map(|()| Server::replica_of(&managed));
    replicas.iter().for_each(|replica| replica.admin().acl_setuser("default", &["-config"]));
    let sentinel = redismutex_testkit::ManualSentinel::start(managed.address());
    let output = call(&(sentinel.url() + "&expiry=15&longest_lease=27"), &["doctor"]).code(1);
    assert!(!output.stdout.contains("CONFIG SET"), "{output:?}");
    for setting in [
        "maxmemory-policy to noeviction",
        "appendonly to yes",
        "min-replicas-to-write to 1, and min-replicas-max-lag to 1",
    ] {
        assert!(output.stdout.contains(&format!("set {setting} in your provider's")), "{output:?}");
    }
}

#[test]
fn rule_for_hash_tags_is_printed_only_for_a_prefix_that_ends_in_a_separator() {
    let server = Server::start();
    let doctor = |pattern: &str| {
        let url =
            url_of(&server, "app", &[&format!("~{pattern}"), ERA_RULE, LEASES_RULE, "&*", "+@all"]);
        call(&url, &["doctor", pattern]).code(1)
    };
    for prefix in ["app:", "tasks."] {
        let output = doctor(&format!("{prefix}*"));
        let rule = format!("~redismutex:{{*}}:{prefix}*");
        assert!(acl_advice(&output, "app").concat().contains(&&*rule), "{output:?}");
        output.stdout_has(&format!("others' keys that contain }}:{prefix}"));
    }
    let without_separator = doctor("g*").stdout_has("ends in a separator");
    let with_own_tag = doctor("{app}:*");
    for output in [without_separator, with_own_tag] {
        assert!(!output.stdout.contains("{*}"), "{output:?}");
    }
}

#[test]
fn second_question_mark_is_refused_by_doctor_and_other_commands() {
    let server = Server::start();
    let url = format!("redis://{}?client_name=private?acknowledged_by=1", server.address());
    for words in [&["doctor"][..], &["ls"], &["run", "key", "true"]] {
        let output = call(&url, words).code(2).stderr_has("write &");
        assert_eq!(output.stderr.matches("second ?").count(), 1, "{output:?}");
        assert!(!output.stderr.contains("private"), "{output:?}");
    }
    let output = call(&url, &["run", "--json", "key", "true"]).code(2).stderr_has("second ?");
    assert!(output.stderr.lines().all(|line| line.starts_with('{')), "{output:?}");
}

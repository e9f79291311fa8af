//! The ACL rules that `doctor` prints: one round of them suffices, and they follow the source.

use crate::support::{
    CUT_RULE, ERA_RULE, LEASES_RULE, LINEAGE_RULE, acl_advice, assert_nothing_was_denied, call,
    on_each_version, patience, until,
};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Cluster, LONG_LEASE, ManualSentinel, PATIENCE, Server, patient};
use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, thread};

const ONLY_PING: &[&str] = &["+ping"];

/// Words in the source that name a command, and why no rule has to allow them.
const NEED_NO_RULE: [(&str, &str); 13] = [
    ("acl", "only `doctor` sends it, to the Sentinels"),
    ("auth", "no ACL can deny it"),
    ("hello", "no ACL can deny it"),
    ("role", "it is sent only if HELLO fails"),
    ("sentinel", "it goes to the Sentinels, which have users of their own"),
    ("config|get", "it is sent only if the ACL allows it"),
    ("mget", "it is sent only if the ACL allows it"),
    ("delex", "it is sent only if scripts are refused"),
    ("delifeq", "it is sent only if scripts are refused"),
    ("readonly", "it is the code of an error"),
    ("type", "it is an argument of CLIENT LIST"),
    ("keys", "it goes only to the private server of --local"),
    ("ping", "the user of this test has it"),
];
/// The commands that `doctor` allows by subcommand.
const CONTAINERS: [&str; 4] = ["client", "cluster", "config", "script"];

/// Creates the user `shop` with `rules`, and applies once what `doctor` prints. Returns that, and
/// the user's form of `urls`.
fn follow_doctor(
    urls: &[String],
    servers: &[Server],
    rules: &[&str],
) -> (Vec<String>, Vec<String>) {
    let rules = [&["reset", "on", ">pw"], rules].concat();
    servers.iter().for_each(|server| server.admin().acl_setuser("shop", &rules));
    let as_shop = |url: &String| patient(url.replacen("://", "://shop:pw@", 1));
    let urls: Vec<_> = urls.iter().map(as_shop).collect();
    let doctor = call(&urls.join(" "), &["doctor", "shop:*"]);
    let advice = acl_advice(&doctor, "shop");
    assert!(!advice.is_empty(), "{doctor:?}");
    for server in servers {
        for rules in &advice {
            let reply = server.admin().cmd(&[&["ACL", "SETUSER", "shop"], &rules[..]].concat());
            // `doctor` names these two conditions beside the rules.
            let is_needless = format!("{reply:?}").contains("after the * pattern")
                || rules.contains(&"+spublish") && server.version().starts_with('6');
            assert!(!reply.is_error() || is_needless, "{rules:?}: {reply:?}");
        }
    }
    let again = call(&urls.join(" "), &["doctor", "shop:*"]).code(0);
    assert!(acl_advice(&again, "shop").is_empty(), "{doctor:?}, and then {again:?}");
    servers.iter().for_each(|server| _ = server.admin().cmd(&["ACL", "LOG", "RESET"]));
    (advice.concat().into_iter().map(str::to_owned).collect(), urls)
}

fn connect(urls: &[String]) -> RedisMutex {
    let builder = urls[1..].iter().fold(RedisMutex::builder(&urls[0]), |all, url| all.node(url));
    builder.expiry(LONG_LEASE).block_time(PATIENCE).label("shop").connect().unwrap()
}

fn run(urls: &[String], words: &[&str]) {
    let words = [words, &["-q", "-w", patience(), "shop:job", "true"]].concat();
    call(&urls.join(" "), &words).code(0);
}

fn use_every_kind_of_lock(urls: &[String]) {
    let mutex = connect(urls);
    let (semaphore, reader) = (mutex.clone().with_limit(2), mutex.clone().shared());
    for (holder, waiter) in [
        (&mutex, &mutex),
        (&semaphore.clone().with_permits(2), &semaphore),
        (&reader, &mutex),
        (&mutex, &reader),
    ] {
        let mut guard = holder.acquire("shop:1").unwrap();
        assert!(guard.fence().is_some());
        thread::scope(|scope| {
            scope.spawn(|| waiter.acquire("shop:1").unwrap().release().unwrap());
            until("it waits", || mutex.inspect("shop:1").unwrap().waiting == 1);
            assert!(waiter.try_acquire("shop:1").unwrap().is_none());
            guard.extend(LONG_LEASE).unwrap();
            guard.release().unwrap();
        });
    }
    for key in ["shop:{7}", "shop:task:{}", r#"shop:task:{"a": {"b": 1}}"#] {
        mutex.acquire(key).unwrap().release().unwrap();
    }
    mutex.acquire("shop:2").unwrap().downgrade().unwrap().release().unwrap();
    mutex.acquire_all(["shop:3", "shop:4"]).unwrap().release().unwrap();
    let token = mutex.acquire("shop:5").unwrap().into_value();
    mutex.extend_by_token("shop:5", &token, LONG_LEASE).unwrap();
    mutex.adopt("shop:5", &token).unwrap().leak();
    assert!(mutex.release_by_force("shop:5").unwrap());
    assert_eq!(mutex.get_or_compute("shop:6", LONG_LEASE, || "result").unwrap(), b"result");
    mutex.invalidate("shop:6").unwrap();
    for words in [&["run"][..], &["run", "--limit", "2"], &["once", "--every", "1d"]] {
        run(urls, words);
    }
    call(&urls[0], &["lead", "shop:leader", "true"]).code(0);
}

#[test]
fn one_round_of_rules_allows_every_kind_of_lock_and_no_other_keys() {
    on_each_version(|flavor| {
        let server = [Server::builder().flavor(flavor).start()];
        let at = |database| format!("redis://{}/{database}", server[0].address());
        for (database, rules) in [
            (0, ONLY_PING),
            (1, ONLY_PING),
            (0, &["~*", "&*", "+ping"]),
            (0, &["~shop:*", "+ping", "+get", "+set", "+hset", "+eval"]),
            (0, &["~shop:*", "+@all", "-@dangerous", "-zremrangebyscore", "-subscribe"]),
        ] {
            let (given, urls) = follow_doctor(&[at(database)], &server, rules);
            let keys = [
                "~shop:*",
                "~redismutex:{shop:*",
                "~redismutex:{*}:shop:*",
                ERA_RULE,
                LINEAGE_RULE,
                CUT_RULE,
                LEASES_RULE,
                "&redismutex:*",
            ];
            let is_narrow = |it: &String| keys.contains(&&**it) || it.starts_with('+');
            assert!(given.iter().all(|it| is_narrow(it) && !it.contains('@')), "{given:?}");
            let blames_allowed =
                given.iter().any(|it| it.starts_with('+') && rules.contains(&&**it));
            // Without SELECT, no command can be tried.
            assert_eq!(blames_allowed, database != 0, "{rules:?}: {given:?}");
            use_every_kind_of_lock(&urls);
            assert_nothing_was_denied(&server[0]);
        }
    });
}

#[test]
fn one_round_of_rules_suffices_with_sentinel_through_a_failover() {
    let old = Server::start();
    let new = Server::builder().replica_of(&old);
    let (sentinel, servers) = (ManualSentinel::start(old.address()), [old, new]);
    let (_, urls) = follow_doctor(&[sentinel.url()], &servers, ONLY_PING);
    use_every_kind_of_lock(&urls);
    sentinel.fail_over(&servers[0], &servers[1]);
    run(&urls, &["run"]);
    servers.iter().for_each(assert_nothing_was_denied);
}

#[test]
fn one_round_of_rules_suffices_on_a_quorum() {
    let servers = [Server::start(), Server::start(), Server::start()];
    let (_, urls) = follow_doctor(&servers.each_ref().map(Server::url), &servers, ONLY_PING);
    thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(|| run(&urls, &["run"]))));
    servers.iter().for_each(assert_nothing_was_denied);
}

#[test]
fn one_round_of_rules_suffices_in_a_cluster_through_a_failover() {
    let cluster = Cluster::builder().replicas(1).start();
    let (_, urls) = follow_doctor(&[cluster.url()], cluster.servers(), ONLY_PING);
    use_every_kind_of_lock(&urls);
    let old = cluster.owner_of_key("shop:job");
    old.wait_until_linked(cluster.failover(old, Failover::Planned));
    run(&urls, &["run"]);
    cluster.servers().iter().for_each(assert_nothing_was_denied);
}

/// Adds the quoted upper-case words of the scripts and the Rust code below `path`, without tests
/// and comments. One of [`CONTAINERS`] is joined with the next word.
fn add_quoted_words(path: &Path, found: &mut BTreeSet<String>) {
    let name = path.file_name().unwrap().to_str().unwrap();
    if name.contains("test") {
        return;
    }
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap();
        return entries.for_each(|entry| add_quoted_words(&entry.unwrap().path(), found));
    }
    if !path.extension().is_some_and(|it| it == "rs" || it == "lua") {
        return;
    }
    let text = fs::read_to_string(path).unwrap();
    let lines = text.split("#[cfg(test)]\nmod tests {").next().unwrap().lines().map(str::trim);
    for line in lines.filter(|line| !line.starts_with("//") && !line.starts_with("--")) {
        let is_word = |it: &&str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_uppercase());
        let mut words = line.split(['"', '\'']).filter(is_word).map(str::to_lowercase);
        while let Some(word) = words.next() {
            found.insert(match CONTAINERS.contains(&&*word) {
                true => format!("{word}|{}", words.next().unwrap_or_default()),
                false => word,
            });
        }
    }
}

/// If this fails, change `COMMANDS` in `src/tools/doctor/needs.rs`, and check the manual's ACL.
#[test]
fn rules_name_exactly_the_commands_in_the_scripts_and_the_client() {
    let (server, cluster) = (Server::start(), Cluster::start());
    let mut words = BTreeSet::new();
    for source in ["../redismutex-core/src", "../redismutex/src", "../../python/src"] {
        add_quoted_words(&Path::new(env!("CARGO_MANIFEST_DIR")).join(source), &mut words);
    }
    let is_command = |word: &&String| {
        let name = word.split('|').next().unwrap();
        let reply = server.admin().cmd(&["COMMAND", "INFO", name]);
        !reply.parts()[0].parts().is_empty() || ["spublish", "ssubscribe"].contains(&name)
    };
    let needs_rule = |word: &&String| NEED_NO_RULE.iter().all(|(name, _)| name != *word);
    let sent: BTreeSet<_> = words.iter().filter(is_command).filter(needs_rule).cloned().collect();

    let mut allowed = BTreeSet::new();
    let database = format!("redis://{}/1", server.address());
    for (url, servers) in [(database, &[server][..]), (cluster.url(), cluster.servers())] {
        servers.iter().for_each(|it| it.admin().acl_setuser("shop", &["on", ">pw", "+ping"]));
        let doctor = call(&url.replacen("://", "://shop:pw@", 1), &["doctor", "shop:*"]);
        let rules = acl_advice(&doctor, "shop").concat();
        allowed.extend(rules.iter().filter_map(|it| it.strip_prefix('+')).map(str::to_owned));
    }
    allowed.remove("ping");
    assert_eq!(allowed, sent);
}

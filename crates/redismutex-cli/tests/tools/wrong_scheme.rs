//! A URL whose scheme does not fit the server: `redis://` for a cluster, and the reverse.

use crate::support::{becomes_true, call, level, one_shard, program_at, read, row, url_of};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Cluster, Flavor, Proxy, RealProxy, Server};

const REMEDY: &str = "redis+cluster://";

#[test]
fn one_node_of_several_shards_fails_doctor_and_the_tools_warn() {
    let cluster = Cluster::start();
    for node in cluster.servers() {
        let without_map = url_of(node, "a", &["~*", "+@all", "-cluster", "-info"]);
        for url in [node.url(), without_map, url_of(node, "b", &["~app:*", "+@all"])] {
            let said = call(&url, &["doctor"]).code(1).stdout_has(REMEDY);
            assert_eq!(level(&said, "url"), "remedy");
        }
    }
    let url = cluster.owner_of_key("k").url();
    call(&url, &["ls", "--json"]).code(0).stdout_is("").stderr_has(REMEDY);
    for words in [&["inspect", "k"][..], &["wait", "k"], &["release", "--force", "k"], &["pause"]] {
        call(&url, words).stderr_has("only one shard");
    }
    call(&cluster.url(), &["ls", "--json"]).code(0).stderr_is("");

    let voters = [Server::start(), Server::start()];
    let quorum = format!("{} {} {url}", voters[0].url(), voters[1].url());
    let said = call(&quorum, &["doctor"]).code(1).stdout_has("only one shard");
    assert!(!said.stdout.contains("after_restart"), "{said:?}");

    let log = tempfile::NamedTempFile::new().unwrap();
    let mut exporter = program_at(&url, &["exporter", "--listen", "127.0.0.1:0"]);
    let mut exporter = exporter.stderr(log.reopen().unwrap()).spawn().unwrap();
    let has_warned = becomes_true(|| read(log.path()).contains("only one shard"));
    exporter.kill().unwrap();
    exporter.wait().unwrap();
    assert!(has_warned);
}

#[test]
fn cluster_url_for_a_single_server_names_the_plain_scheme() {
    let server = Server::start();
    let url = format!("{REMEDY}127.0.0.1:{}", server.port());
    for words in [&["run", "k", "true"][..], &["hold", "--pid", "0", "k"], &["ls"], &["doctor"]] {
        let said = call(&url, words).code(70).stderr_has("write redis://");
        assert!(!said.stderr.contains("twice"), "{said:?}");
    }
}

#[test]
fn plain_url_suits_a_proxy() {
    let server = Server::start();
    for proxy in [RealProxy::twemproxy(&server), RealProxy::envoy(&server)].into_iter().flatten() {
        call(&proxy.url(), &["wait", "k"]).code(0).stderr_is("");
        call(&proxy.url(), &["inspect", "k"]).code(0).stdout_has("nobody").stderr_is("");
    }
}

#[test]
fn plain_url_at_a_cluster_of_one_shard_works_and_doctor_recommends_the_other_scheme() {
    let node = one_shard(Flavor::Any);
    call(&node.url(), &["ls", "--json"]).code(0).stderr_is("");
    let others = [Server::start(), Server::start()];
    let quorum = format!("{} {} {}", node.url(), others[0].url(), others[1].url());
    let without_map = url_of(&node, "a", &["~*", "&*", "+@all", "-cluster"]);
    for url in [node.url(), without_map, quorum] {
        let said = call(&url, &["doctor"]).code(1);
        let warning = row(&said, "fallback");
        assert!(warning.starts_with("remedy") && warning.contains("two holders"), "{said:?}");
        assert!(warning.contains(&format!("write {REMEDY}")), "{said:?}");
        let again = call(&url.replacen("redis://", REMEDY, 1), &["doctor"]);
        assert!(!again.stdout.contains("two holders"), "{again:?}");
    }
}

/// As on a sharded service behind one address.
#[test]
fn other_scheme_is_not_advised_behind_a_proxy_that_refuses_several_slots() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let spans_slots = Matcher::test(|args| {
        let names_era = args.iter().any(|arg| arg == b"redismutex:{0}:era");
        args[0].starts_with(b"EVAL") && args[2] != b"1" && names_era
    });
    let refusal = Action::Refuse("CROSSSLOT Keys in request don't hash to the same slot");
    proxy.rule(Rule::when(spans_slots).then(refusal));
    let said = call(&proxy.url(), &["doctor"]).code(1);
    assert!(row(&said, "fallback").contains("two holders"), "{said:?}");
    assert!(!said.stdout.contains(&format!("write {REMEDY}")), "{said:?}");
}

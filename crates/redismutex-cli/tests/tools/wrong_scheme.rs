//! A URL whose scheme does not fit the server: `redis://` for a cluster, and the reverse.

use crate::support::{call, eventually, level, program_at, read, url_of};
use redismutex_testkit::{Cluster, RealProxy, Server};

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
    assert!(!said.stdout.contains("for all clients of your keys"), "{said:?}");

    let log = tempfile::NamedTempFile::new().unwrap();
    let mut exporter = program_at(&url, &["exporter", "--listen", "127.0.0.1:0"]);
    let mut exporter = exporter.stderr(log.reopen().unwrap()).spawn().unwrap();
    let has_warned = eventually(|| read(log.path()).contains("only one shard"));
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
fn plain_url_suits_a_cluster_of_one_shard() {
    let cluster = Cluster::start();
    let (node, others) = cluster.servers().split_first().unwrap();
    for other in others {
        other.kill9();
    }
    node.admin().cmd(&["CLUSTER", "RESET"]);
    let slots: Vec<_> = (0..16384).map(|slot| slot.to_string()).collect();
    let words = ["CLUSTER", "ADDSLOTS"].into_iter().chain(slots.iter().map(String::as_str));
    node.admin().cmd(&words.collect::<Vec<_>>());
    assert!(eventually(|| !node.admin().cmd(&["GET", "k"]).is_error()));
    call(&node.url(), &["doctor"]).code(0);
    call(&node.url(), &["ls", "--json"]).code(0).stderr_is("");
}

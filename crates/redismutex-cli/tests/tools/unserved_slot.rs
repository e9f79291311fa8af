//! A cluster that still answers reads, although it cannot grant every lock.

use crate::exporter::Exporter;
use crate::support::{
    assert_nothing_was_denied, call, held, level, on_each_version, one_shard, run_documented_lines,
    until, url_of,
};
use redismutex_testkit::{Cluster, Flavor, Server, patient};

const READS_WHEN_DOWN: &str = "cluster-allow-reads-when-down";
const FULL_COVERAGE: &str = "cluster-require-full-coverage";
/// A slot that has no era record in these tests.
const SLOT: &str = "9000";

#[track_caller]
fn becomes(exporter: &Exporter, value: u8, why: &str) {
    until(why, || exporter.tells(&format!("redismutex_grantable {value}")));
}

fn has_state(node: &Server, state: &str) -> bool {
    let info = node.admin().cmd(&["CLUSTER", "INFO"]).text().unwrap();
    info.contains(&format!("cluster_state:{state}"))
}

#[test]
fn grantable_is_zero_while_a_slot_is_unserved() {
    on_each_version(|flavor| {
        let node = one_shard(flavor);
        node.admin().config_set(READS_WHEN_DOWN, "yes");
        run_documented_lines(&node, 2);
        // Without any lock, the scan itself tries a key that this user may not read.
        let _lock = held(&node, "app:1", "me");
        let url = |scheme| patient(format!("{scheme}://app:PASSWORD@{}", node.address()));
        let exporters = ["redis+cluster", "redis"].map(|scheme| Exporter::start(&url(scheme)));
        for (coverage, state) in [("yes", "fail"), ("no", "ok")] {
            exporters.iter().for_each(|it| becomes(it, 1, "all slots are served"));
            node.admin().config_set(FULL_COVERAGE, coverage);
            node.admin().cmd(&["CLUSTER", "DELSLOTS", SLOT]);
            until("the node has noticed", || has_state(&node, state));
            exporters.iter().for_each(|it| becomes(it, 0, "a slot is unserved"));
            node.admin().cmd(&["CLUSTER", "ADDSLOTS", SLOT]);
        }
        assert_nothing_was_denied(&node);
    });
}

#[test]
fn grantable_is_zero_while_a_node_that_knows_all_slots_is_cut_off() {
    let cluster = Cluster::builder().arg(READS_WHEN_DOWN, "yes").start();
    // This URL leads to one node only, so the exporter does not meet the silent ones.
    let node = cluster.owner_of_key("0");
    let exporter = Exporter::start(&node.url());
    becomes(&exporter, 1, "the cluster is sound");
    cluster.servers().iter().filter(|it| it.port() != node.port()).for_each(Server::kill9);
    becomes(&exporter, 0, "the node is in a minority");
}

#[test]
fn doctor_fails_if_any_node_lacks_a_slot() {
    let cluster = Cluster::builder().arg(READS_WHEN_DOWN, "yes").start();
    for slot in [1, 9000, 16000] {
        let (owner, slot) = (cluster.owner(slot).admin(), slot.to_string());
        // The other nodes go on believing that this one serves the slot.
        owner.cmd(&["CLUSTER", "DELSLOTS", &slot]);
        let said = call(&cluster.url(), &["doctor"]).code(1);
        assert_eq!(level(&said, "slots"), "remedy", "{said:?}");
        owner.cmd(&["CLUSTER", "ADDSLOTS", &slot]);
    }
}

#[test]
fn doctor_finds_an_unserved_slot_without_cluster_info() {
    let node = one_shard(Flavor::Any);
    node.admin().config_set(READS_WHEN_DOWN, "yes");
    let rules = ["~*", "&*", "+@all", "-cluster", "+cluster|slots", "+cluster|nodes"];
    let url = url_of(&node, "app", &rules).replace("redis:", "redis+cluster:");
    for (coverage, state) in [("no", "ok"), ("yes", "fail")] {
        node.admin().config_set(FULL_COVERAGE, coverage);
        node.admin().cmd(&["CLUSTER", "DELSLOTS", SLOT]);
        until("the node has noticed", || has_state(&node, state));
        let said = call(&url, &["doctor"]).code(1);
        assert_eq!(level(&said, "slots"), "remedy", "{said:?}");
        assert!(state == "ok" || level(&said, "acquire") == "remedy", "{said:?}");
        node.admin().cmd(&["CLUSTER", "ADDSLOTS", SLOT]);
    }
}

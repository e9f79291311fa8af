use super::*;

/// In these tests a node's id is a number, which is also its port.
fn host(port: u16) -> HostPort {
    HostPort { host: "127.0.0.1".into(), port }
}

fn at(port: u16) -> ServerAddress {
    ServerAddress { endpoint: Endpoint::Tcp(host(port)), access: Default::default() }
}

/// The reply to CLUSTER NODES from the first of these nodes.
fn nodes(ids: &[u16]) -> String {
    let flags = |id| if id == ids[0] { "myself,master" } else { "master" };
    let line = |id: &u16| format!("{id} 127.0.0.1:{id}@0 {} - 0 0 1 connected {id}\n", flags(*id));
    ids.iter().map(line).collect()
}

/// A cluster of the nodes 1 to 3, all of which are seeds.
fn after_connecting_to(ports: &[u16]) -> ClusterMembers {
    let members = ClusterMembers::new([1, 2, 3].map(host).into());
    assert!(ports.iter().all(|port| members.admit(&nodes(&[1, 2, 3]), &at(*port))));
    members
}

fn fail(members: &ClusterMembers, ports: &[u16], fault: &Fault) {
    ports.iter().for_each(|port| members.on_failed_attempt(&at(*port), fault));
}

fn down() -> Fault {
    Fault::not_sent("connection refused")
}

#[test]
fn node_is_a_member_if_it_lists_another_member() {
    let members = ClusterMembers::new([11, 12].map(host).into());
    let [one, two, announced] = [11, 12, 13].map(at);
    assert!(members.admit(&nodes(&[1]), &one));
    assert!(members.admit(&nodes(&[1]), &announced), "the only node, by another address");
    assert!(members.admit(&nodes(&[2, 1]), &announced), "a new node");
    assert!(!members.admit(&nodes(&[8, 9]), &announced));
    assert!(!members.admit(&nodes(&[2, 8]), &announced), "it moved to another cluster");
    assert!(!members.admit("", &announced), "it refuses CLUSTER NODES");
    assert!(members.admit("z h:1@2 myself,master - 0 0 0 connected\n", &two));
    assert!(members.admit(&nodes(&[1, 2]), &announced), "a reset seed changes nothing");
    assert!(!members.admit(&nodes(&[8, 9]), &two), "the seeds disagree");
    assert!(members.admit(&nodes(&[8, 9]), &one));
    assert!(!members.admit(&nodes(&[1, 2]), &announced), "the seed decides");
}

#[test]
fn veto_of_a_member_ends_only_for_the_same_node_and_after_a_fresh_failure() {
    let same = nodes(&[1, 8, 9]);
    let reset = same.replace("connected 1", "connected 7");
    let full = down().without_outage();
    for (reply, is_same_node) in [(same, true), (reset, false), (nodes(&[7, 8, 9]), false)] {
        let members = after_connecting_to(&[1, 2, 3]);
        fail(&members, &[2, 3], &down());
        assert!(!members.admit(&reply, &at(1)), "those failures were earlier");
        fail(&members, &[2], &down());
        for answer in [&full, &Fault::of_server("WRONGPASS")] {
            fail(&members, &[3], answer);
            assert!(!members.admit(&reply, &at(1)), "a server that says {answer} is not down");
        }
        fail(&members, &[3], &down());
        assert!(!members.admit(&reply, &at(4)), "that is no host of the URL");
        assert_eq!(members.admit(&reply, &at(1)), is_same_node, "{reply}");
    }
}

#[test]
fn seed_that_was_never_used_is_tried_before_a_stranger_is_accepted() {
    let members = after_connecting_to(&[1]);
    let rebuilt = nodes(&[7, 8, 9]);
    assert!(!members.admit(&rebuilt, &at(1)));
    assert!(!members.admit(&rebuilt, &at(2)));
    fail(&members, &[3], &down());
    assert!(members.admit(&rebuilt, &at(1)));
}

#[test]
fn nodes_of_the_applications_client_outrank_the_addresses_that_it_has_dropped() {
    let members = after_connecting_to(&[1, 2, 3]);
    members.on_lookup([3, 7].map(host).into());
    members.on_lookup([3, 4, 5].map(host).into());
    assert_eq!(members.seeds(), [4, 5, 3, 1, 2].map(host));
    assert!(members.admit(&nodes(&[4, 5]), &at(4)), "although the client still lists node 3");
    members.on_lookup([4, 5].map(host).into());
    for reused in [5, 1] {
        assert!(!members.admit(&nodes(&[8, 9]), &at(reused)), "{reused}");
    }
}

#[test]
fn dropped_address_is_not_trusted_before_the_present_nodes_were_tried() {
    let members = after_connecting_to(&[1]);
    members.on_lookup([4, 5].map(host).into());
    assert!(!members.admit(&nodes(&[8, 9]), &at(1)));
    fail(&members, &[4, 5], &down());
    assert!(members.admit(&nodes(&[8, 9]), &at(1)), "it may be the address of a service");
}

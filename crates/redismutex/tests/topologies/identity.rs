//! Sentinels or a cluster announce an address that now leads to a different server. A proxy plays
//! the address, and the test redirects it.

use crate::{builder, connect, ms};
use redismutex::Error;
use redismutex_testkit::server::Builder;
use redismutex_testkit::{Cluster, Proxy, Server, eventually};
use std::net::SocketAddr;
use std::thread;

/// A Sentinel that never fails over.
fn sentinel_of(primary: SocketAddr) -> Builder {
    let monitor = format!("monitor locks 127.0.0.1 {} 9", primary.port());
    Server::builder().sentinel().arg("sentinel", monitor)
}

fn url(sentinels: &[SocketAddr]) -> String {
    let hosts: Vec<_> = sentinels.iter().map(ToString::to_string).collect();
    format!("redis+sentinel://{}/locks", hosts.join(","))
}

/// A field of the reply to SENTINEL MASTER.
fn field(sentinel: &Server, name: &str) -> String {
    let reply = sentinel.admin().cmd(&["SENTINEL", "MASTER", "locks"]);
    let mut pairs = reply.parts().chunks(2);
    pairs.find(|pair| pair[0].text().unwrap() == name).unwrap()[1].text().unwrap()
}

/// Two Sentinels that know each other. The second one announces the address of the proxy.
fn pair_of_sentinels(primary: &Server) -> (Server, Server, Proxy) {
    let first = sentinel_of(primary.address()).start();
    let proxy = Proxy::start(first.address());
    proxy.refuse();
    let announce = format!("announce-port {}", proxy.address().port());
    let second = sentinel_of(primary.address()).arg("sentinel", announce).start();
    proxy.turn_to(second.address());
    proxy.heal();
    for sentinel in [&first, &second] {
        // Redis 6.2 refuses this, and takes two seconds longer.
        sentinel.admin().cmd(&["SENTINEL", "DEBUG", "PUBLISH-PERIOD", "50"]);
    }
    let knows_other = |sentinel| field(sentinel, "num-other-sentinels") == "1";
    eventually(|| knows_other(&first) && knows_other(&second));
    (first, second, proxy)
}

/// The error of an attempt to lock, which must not succeed.
fn refusal(url: &str, key: &str) -> String {
    let mutex = builder(&[url.to_owned()]).build().unwrap();
    let error = mutex.try_acquire(key).map(|guard| guard.is_some()).unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
    error.to_string()
}

#[test]
fn foreign_sentinel_at_a_learned_address_is_ignored() {
    let (primary, foreign) = (Server::start(), Server::start());
    let stranger = sentinel_of(foreign.address()).arg("sentinel", "config-epoch locks 9").start();
    let (first, second, proxy) = pair_of_sentinels(&primary);
    let mutex = connect(&url(&[first.address()]));
    let guard = mutex.acquire("key").unwrap();
    second.kill9();
    first.admin().cmd(&["SENTINEL", "RESET", "locks"]);
    proxy.turn_to(stranger.address());
    proxy.close_all();
    assert!(!guard.lost_within(ms(2500)));
    assert_eq!(foreign.admin().keys_matching("*"), [""; 0]);
    guard.release().unwrap();
    assert!(!primary.admin().exists("key"));
}

/// It keeps its id.
#[test]
fn learned_sentinel_that_moved_to_another_installation_is_ignored() {
    let (primary, foreign) = (Server::start(), Server::start());
    let (first, second, proxy) = pair_of_sentinels(&primary);
    let id = second.admin().cmd(&["SENTINEL", "MYID"]).text().unwrap();
    let moved = sentinel_of(foreign.address()).arg("sentinel", format!("myid {id}"));
    let moved = moved.arg("sentinel", "config-epoch locks 9").start();
    let mutex = connect(&url(&[first.address()]));
    let guard = mutex.acquire("key").unwrap();
    second.kill9();
    first.kill9();
    proxy.turn_to(moved.address());
    proxy.close_all();
    proxy.clear_log();
    // Only the client is left to use the proxy.
    eventually(|| proxy.log().iter().any(|request| request[0].eq_ignore_ascii_case(b"SENTINEL")));
    assert!(!guard.lost_within(ms(2500)));
    assert_eq!(foreign.admin().keys_matching("*"), [""; 0]);
}

#[test]
fn sentinels_that_disagree_at_equal_epochs_are_refused() {
    let primaries = [Server::start(), Server::start()];
    let sentinels = primaries.each_ref().map(|it| sentinel_of(it.address()).start());
    let mutex = builder(&[url(&sentinels.each_ref().map(Server::address))]).build().unwrap();
    // On a busy machine the second answer may come too late for the first attempt.
    eventually(|| {
        let error = mutex.inspect("key").err().map(|it| it.to_string()).unwrap_or_default();
        let names = |primary: &Server| error.contains(&primary.address().to_string());
        error.contains("disagree") && primaries.iter().all(names)
    });
    assert!(mutex.try_acquire("key").is_err());

    let admin = sentinels[1].admin();
    admin.cmd(&["SENTINEL", "REMOVE", "locks"]);
    admin.cmd(&[
        "SENTINEL",
        "MONITOR",
        "locks",
        "127.0.0.1",
        &primaries[0].port().to_string(),
        "9",
    ]);
    let _guard = mutex.acquire("key").unwrap();
    assert!(primaries[0].admin().exists("key"));
}

#[test]
fn slow_sentinel_that_disagrees_is_heard() {
    let primaries = [Server::start(), Server::start()];
    let sentinels = primaries.each_ref().map(|it| sentinel_of(it.address()).start());
    let slow = Proxy::start(sentinels[1].address());
    slow.delay_all(ms(250));
    let mutex = builder(&[url(&[sentinels[0].address(), slow.address()])]).build().unwrap();
    eventually(|| mutex.inspect("key").is_err_and(|error| error.to_string().contains("disagree")));
    assert!(mutex.try_acquire("key").is_err());
    assert_eq!(primaries[1].admin().keys_matching("*"), [""; 0]);
}

#[test]
fn two_addresses_of_one_primary_are_no_disagreement() {
    let primary = Server::start();
    let alias = Proxy::start(primary.address());
    let sentinels = [primary.address(), alias.address()].map(|it| sentinel_of(it).start());
    eventually(|| sentinels.iter().all(|it| field(it, "runid").len() > 1));
    let mutex = connect(&url(&sentinels.each_ref().map(Server::address)));
    assert!(!mutex.acquire("key").unwrap().lost_within(ms(300)));
}

#[test]
fn primary_is_checked_by_its_run_id() {
    let (primary, foreign) = (Server::start(), Server::start());
    let announced = Proxy::start(primary.address());
    let sentinel = sentinel_of(announced.address()).start();
    eventually(|| field(&sentinel, "runid").len() > 1 && field(&sentinel, "flags") == "master");
    let url = url(&[sentinel.address()]);
    // A link of the Sentinel that reached the foreign server would vouch for it. So both links must
    // be through the proxy by now, and later ones must neither name themselves nor read a run id.
    eventually(|| primary.admin().info("commandstats", "cmdstat_subscribe").is_some());
    for command in ["INFO", "CLIENT"] {
        sentinel.admin().cmd(&["SENTINEL", "SET", "locks", "rename-command", command, "NONE"]);
    }
    announced.turn_to(foreign.address());
    let error = refusal(&url, "key");
    assert!(error.contains("another server") && error.contains("replica-announce-ip"), "{error}");
    assert!(!foreign.admin().exists("key"));
}

/// The Sentinel learns the new run id with its next INFO, up to ten seconds later.
#[test]
fn restarted_primary_is_accepted_before_the_sentinel_knows_its_run_id() {
    let primary = Server::start();
    let sentinel = sentinel_of(primary.address()).start();
    eventually(|| field(&sentinel, "runid").len() > 1);
    sentinel.admin().cmd(&["SENTINEL", "DEBUG", "INFO-PERIOD", "600000"]);
    primary.restart();
    let mutex = builder(&[url(&[sentinel.address()])]).build().unwrap();
    eventually(|| mutex.inspect("key").is_ok());
}

#[test]
fn unreachable_primary_is_blamed_on_the_announced_address() {
    let primary = Server::start();
    let sentinel = sentinel_of(primary.address()).start();
    primary.kill9();
    let error = refusal(&url(&[sentinel.address()]), "key");
    assert!(error.contains("Sentinels announce") && error.contains("port mapping"), "{error}");
}

fn two_clusters() -> [Cluster; 2] {
    [thread::spawn(Cluster::start), thread::spawn(Cluster::start)].map(|it| it.join().unwrap())
}

#[test]
fn foreign_node_at_a_learned_address_is_refused() {
    let [cluster, foreign] = two_clusters();
    let [seed, owner, ..] = cluster.servers() else { unreachable!() };
    if owner.is_too_old("keeps its old port in its own list of nodes until it restarts") {
        return;
    }
    let (key, announced) = (cluster.key_at(owner), Proxy::start(owner.address()));
    let port = announced.address().port().to_string();
    owner.admin().config_set("cluster-announce-port", &port);
    // All nodes, because the gossip of one that has the old port can bring that port back.
    let knows_port = |node: &Server| {
        node.admin().cmd(&["CLUSTER", "NODES"]).text().unwrap().contains(&format!(":{port}@"))
    };
    eventually(|| cluster.servers().iter().all(knows_port));
    let url = format!("redis+cluster://{}", seed.address());
    let _guard = connect(&url).acquire(&key).unwrap();
    let standalone = Server::start();
    for stranger in [foreign.owner_of_key(&key), &standalone] {
        announced.turn_to(stranger.address());
        let error = refusal(&url, &key);
        assert!(error.contains("not a node of this cluster"), "{error}");
        assert!(!stranger.admin().exists(&key));
    }
    let both = format!("{url},{}", foreign.owner_of_key(&key).address());
    let mutex = connect(&both);
    announced.refuse();
    // Each failure turns to the next server. On a busy machine either seed may answer first.
    let granted = (0..5).filter(|_| matches!(mutex.try_acquire(&key), Ok(Some(_)))).count();
    assert!(granted == 0 || granted == 5, "it changed clusters: {granted} of 5");
    let error = refusal(&url, &key);
    assert!(error.contains("cluster-announce-ip"), "{error}");
}

#[test]
fn host_of_the_url_is_asked_again_when_all_learned_nodes_are_gone() {
    let [old, new] = two_clusters();
    let name = Proxy::start(old.servers()[0].address());
    let mutex = connect(&format!("redis+cluster://{}", name.address()));
    // A redirect loads the slot map again, which names the seed by its own address only.
    let (key, owner) = (old.key_at(&old.servers()[1]), &old.servers()[1]);
    owner.kill9();
    (0..4).for_each(|_| assert!(mutex.inspect(&key).is_err()));
    name.turn_to(new.servers()[0].address());
    old.servers().iter().for_each(Server::kill9);
    eventually(|| mutex.inspect("key").is_ok());
}

/// Nodes that are to announce a hostname and have none announce `?`.
#[test]
fn unknown_endpoint_is_not_taken_for_the_same_host() {
    let cluster = Cluster::start();
    let keys: Vec<_> = cluster.servers().iter().map(|it| cluster.key_at(it)).collect();
    let seed = &cluster.servers()[0];
    let set = |server: &Server, name, value| server.admin().cmd(&["CONFIG", "SET", name, value]);
    let mut replies = vec![set(seed, "bind", "127.0.0.1 127.0.0.2")];
    let prefer_hostname = |it| set(it, "cluster-preferred-endpoint-type", "hostname");
    replies.extend(cluster.servers().iter().map(prefer_hostname));
    if let Some(refused) = replies.iter().find(|reply| reply.is_error()) {
        return println!("left out: it needs Redis 7 and the address 127.0.0.2: {refused:?}");
    }
    let url = format!("redis+cluster://127.0.0.2:{}", seed.port());
    for key in &keys {
        // Without the slot map, the first request is redirected to `?`.
        let unconnected = builder(std::slice::from_ref(&url)).build().unwrap();
        for mutex in [connect(&url), unconnected] {
            mutex.try_acquire(key).unwrap().unwrap().release().unwrap();
        }
    }
}

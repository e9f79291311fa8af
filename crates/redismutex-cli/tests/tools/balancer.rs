//! `doctor` at an address that sends its connections to more than one server.

use crate::support::{call, checked, level, row};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Proxy, Server, patient};
use std::io::copy;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

const ROW: &str = "address";

/// The URL of a TCP proxy that sends its connection with each number to the `target` for it.
fn balancer(target: impl Fn(usize) -> SocketAddr + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = patient(format!("redis://{}/0", listener.local_addr().unwrap()));
    let forward = |from: &TcpStream, to: &TcpStream| {
        let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
        to.set_nodelay(true).unwrap();
        thread::spawn(move || {
            let _ = copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Both);
        });
    };
    thread::spawn(move || {
        for (number, client) in listener.incoming().map(Result::unwrap).enumerate() {
            let server = TcpStream::connect(target(number)).unwrap();
            forward(&client, &server);
            forward(&server, &client);
        }
    });
    url
}

fn raises_alarm(url: &str) -> bool {
    checked(url).iter().any(|row| row["requirement"] == "one-server")
}

#[test]
fn both_servers_are_named_also_in_a_quorum_and_if_one_gets_few_connections() {
    let servers = [(); 4].map(|()| Server::start());
    let [one, two, ..] = servers.each_ref().map(Server::address);
    let every = |step| balancer(move |number| if number % step == 0 { one } else { two });
    let quorum = format!("{} {} {}", servers[2].url(), every(2), servers[3].url());
    for url in [every(2), every(5), every(2) + "&after_failover=grant_at_once", quorum] {
        let said = call(&url, &["doctor"]).code(1);
        assert_eq!(level(&said, ROW), "remedy");
        for server in &servers[..2] {
            let id = server.admin().info("server", "run_id").unwrap();
            assert!(row(&said, ROW).contains(&id), "{said:?}");
        }
    }
}

#[test]
fn address_that_moves_at_any_connection_raises_no_alarm() {
    let servers = [(); 2].map(|()| Server::start());
    let [old, new] = servers.each_ref().map(Server::address);
    for moves_at in 1..16 {
        let url = balancer(move |number| if number < moves_at { old } else { new });
        assert!(!raises_alarm(&url), "{moves_at}");
    }
}

#[test]
fn address_that_also_leads_to_a_replica_raises_no_alarm() {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    let (primary, replica) = (primary.address(), replica.address());
    // `doctor` has to connect before it can look for a second server.
    let url = balancer(move |number| if number > 2 && number % 2 == 0 { replica } else { primary });
    let said = call(&url, &["doctor", "--json"]);
    assert!(!said.stdout.contains("one-server"), "{said:?}");
}

#[test]
fn proxies_with_run_ids_of_their_own_before_one_server_raise_no_alarm() {
    let server = [Server::start()];
    let proxies = ["$10\r\nrun_id:1\r\n\r\n", "$10\r\nrun_id:2\r\n\r\n"].map(|reply| {
        let proxy = Proxy::start(server[0].address());
        let asks = Matcher::test(|words| words == [b"INFO".to_vec(), b"server".to_vec()]);
        proxy.rule(Rule::when(asks).then(Action::Answer(reply)));
        proxy
    });
    let addresses = proxies.each_ref().map(Proxy::address);
    assert!(!raises_alarm(&balancer(move |number| addresses[number % 2])));
    assert!(crate::support::keyspace(&server).is_empty());
}

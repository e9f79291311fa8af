use super::*;
use crate::net::config::HostPort;
use crate::net::connector::warnings::Warnings;
use crate::net::link::Link;
use crate::runtime::block_on::park_until;
use crate::sys::clock;
use crate::sys::threads::Threads;
use redismutex_core::engine::Lane;
use redismutex_testkit::server::Port;
use redismutex_testkit::{PATIENCE, Server};
use std::net::TcpListener;
use std::time::Duration;

fn patient_link() -> Arc<Link> {
    Arc::new(Link::new(Some(PATIENCE)))
}

fn options() -> ConnectOptions {
    let (channels, inbox) = (Vec::new(), Arc::default());
    ConnectOptions {
        lane: Lane::Callers,
        channels,
        inbox,
        takes_messages: false,
        is_repeated: false,
        dates_promotion: false,
        is_first: false,
        young_for: std::time::Duration::ZERO,
        reads_declarations: false,
        gate: redismutex_core::protocol::Gate::Off,
        release_probe: None,
        is_visit: false,
    }
}

#[test]
fn each_weaker_guarantee_is_reported_once() {
    let threads = Threads::shared().unwrap();
    threads.start().unwrap();
    let limited = Server::builder().without("HELLO").start();
    for (server, expected) in [(Server::start(), &[][..]), (limited, &["RESP3"])] {
        let (report, reported) = std::sync::mpsc::channel();
        let warnings = Warnings::new(move |fault| report.send(fault.message).unwrap());
        let connector = Connector::new(&threads, Arc::new(warnings), patient_link(), Lane::Callers);
        let host = HostPort { host: "127.0.0.1".into(), port: server.address().port() };
        let address = ServerAddress { endpoint: Endpoint::Tcp(host), access: Default::default() };
        let (target, options) = (DialTarget::Server(Arc::new(address)), options());
        for _ in 0..2 {
            let until = clock::now() + Duration::from_secs(30);
            let opened = park_until(until, open(&connector, &target, &options)).expect("it ends");
            opened.unwrap().close("the test is over");
        }
        let reported: Vec<_> = reported.try_iter().collect();
        assert_eq!(reported.len(), expected.len(), "{reported:?}");
        assert!(reported.iter().zip(expected).all(|(it, word)| it.contains(word)), "{reported:?}");
    }
}

mod timed {
    use super::*;

    /// A name with several addresses, as behind a failover that is told by DNS.
    #[test]
    fn every_address_is_tried_until_one_is_a_primary() {
        let primary = Server::start();
        let replica = Server::replica_of(&primary);
        // Takes connections, and never says a word.
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let unused = Port::reserve().unwrap();
        let gone = ([127, 0, 0, 1], unused.number()).into();
        let socket_addrs =
            [gone, replica.address(), silent.local_addr().unwrap(), primary.address()];
        let socket_addrs = socket_addrs.map(SockAddr::from);
        let threads = Threads::shared().unwrap();
        threads.start().unwrap();
        let connector =
            Connector::new(&threads, Arc::new(Warnings::new(drop)), Arc::default(), Lane::Callers);
        let address =
            ServerAddress { endpoint: Endpoint::Unix("unused".into()), access: Default::default() };
        let (options, login) = (options(), Login::default());
        let peer = Destination { address: &address, login, identity: ExpectedServer::Any };
        let open = |socket_addrs| {
            let options = open_any(&connector, socket_addrs, &peer, &options);
            park_until(clock::now() + Duration::from_secs(30), options).expect("it ends")
        };
        let refused = open(&socket_addrs[..3]).err().expect("none of them grants locks");
        assert!(refused.is_from_replica(), "it says more than silence: {refused}");
        let connection = open(&socket_addrs).unwrap_or_else(|fault| panic!("{fault}"));
        connection.close("the test is over");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn idle_connection_is_probed_more_often_than_a_nat_forgets_it() {
    use rustix::net::sockopt::{tcp_keepidle, tcp_keepintvl};
    let (server, threads) = (Server::start(), Threads::shared().unwrap());
    threads.start().unwrap();
    let connector =
        Connector::new(&threads, Arc::new(Warnings::new(drop)), patient_link(), Lane::Callers);
    let host = HostPort { host: "127.0.0.1".into(), port: server.address().port() };
    let address = ServerAddress { endpoint: Endpoint::Tcp(host), access: Default::default() };
    let (socket_addr, inbox) = (server.address().into(), Arc::default());
    let opened = connector.connect(&socket_addr, &address, &inbox);
    let (connection, _open) =
        park_until(clock::now() + Duration::from_secs(30), opened).unwrap().unwrap();
    let gaps = [tcp_keepidle(connection.socket()), tcp_keepintvl(connection.socket())];
    assert!(gaps.iter().all(|gap| gap.unwrap() < Duration::from_secs(30)), "{gaps:?}");
}

#[test]
#[cfg(target_os = "linux")]
fn attempt_that_is_given_up_closes_its_socket() {
    use redismutex_testkit::eventually;
    // A listener whose backlog is full drops each SYN.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    socket2::SockRef::from(&listener).listen(0).unwrap();
    let silent = listener.local_addr().unwrap();
    let _filler = std::net::TcpStream::connect(silent).unwrap();
    let syn_sent = format!(":{:04X} 02 ", silent.port());
    let is_connecting = || std::fs::read_to_string("/proc/net/tcp").unwrap().contains(&syn_sent);
    let threads = Threads::shared().unwrap();
    threads.start().unwrap();
    let connector =
        Connector::new(&threads, Arc::new(Warnings::new(drop)), patient_link(), Lane::Callers);
    let host = HostPort { host: "127.0.0.1".into(), port: silent.port() };
    let address = ServerAddress { endpoint: Endpoint::Tcp(host), access: Default::default() };
    let attempt = threads.reactor.spawn(async move {
        drop(connector.connect(&silent.into(), &address, &Arc::default()).await);
    });
    eventually(is_connecting);
    attempt.cancel();
    eventually(|| !is_connecting());
}

//! Servers and proxies that depart from RESP, or disturb the handshake.

use crate::{Waiter, builder, connect, hand_on, ms};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{PATIENCE, Proxy, Server, eventually};
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

/// Serves each connection on a thread of its own.
fn listen(serve: impl Fn(TcpStream) + Send + Sync + 'static) -> SocketAddr {
    let (listener, serve) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(serve));
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for client in listener.incoming() {
            let serve = serve.clone();
            thread::spawn(move || serve(client.unwrap()));
        }
    });
    address
}

/// The URL of a relay that rewrites what passes in either direction, and its number of connections.
fn relay(
    server: &Server,
    rewrite: impl Fn(&str) -> String + Send + Sync + 'static,
) -> (String, Arc<AtomicUsize>) {
    let (target, connections) = (server.address(), Arc::new(AtomicUsize::new(0)));
    let count = connections.clone();
    let address = listen(move |client| {
        count.fetch_add(1, Ordering::Relaxed);
        let server = TcpStream::connect(target).unwrap();
        let copy = |mut from: &TcpStream, mut to: &TcpStream| {
            let mut bytes = vec![0; 1 << 16];
            while let Ok(length @ 1..) = from.read(&mut bytes) {
                let text = rewrite(std::str::from_utf8(&bytes[..length]).unwrap());
                let _ = to.write_all(text.as_bytes());
            }
            let _ = to.shutdown(Shutdown::Both);
        };
        thread::scope(|scope| {
            scope.spawn(|| copy(&client, &server));
            copy(&server, &client);
        });
    });
    (format!("redis://{address}"), connections)
}

fn error_of(url: &str) -> String {
    RedisMutex::connect(url).unwrap_err().to_string()
}

#[test]
fn reply_that_fits_no_request_grants_no_held_lock() {
    let strays = [
        "*3\r\n$7\r\nmessage\r\n$5\r\nother\r\n$2\r\nhi\r\n",
        "+OK\r\n",
        "_\r\n",
        "%1\r\n+proto\r\n:3\r\n",
    ];
    let server = Server::start();
    let _held = crate::connect_impatient(&server.bare_url()).acquire("held").unwrap();
    for (round, stray) in strays.into_iter().enumerate() {
        let pending = Arc::new(Mutex::new(None));
        let inject = pending.clone();
        let (url, connections) = relay(&server, move |text| match text.contains("EVAL") {
            true => text.to_owned(),
            false => format!("{}{text}", inject.lock().unwrap().take().unwrap_or("")),
        });
        let mutex = crate::connect_impatient(&url);
        let paused = server.pause();
        *pending.lock().unwrap() = Some(stray);
        let [_, held] = [format!("free:{round}"), "held".to_owned()].map(|key| {
            let mutex = mutex.clone();
            let attempt = thread::spawn(move || mutex.try_acquire(&key));
            thread::sleep(ms(100));
            attempt
        });
        paused.resume();
        assert!(!matches!(held.join().unwrap(), Ok(Some(_))), "two holders after {stray:?}");
        eventually(|| matches!(mutex.try_acquire("held"), Ok(None)));
        assert!(connections.load(Ordering::Relaxed) > 1, "{stray:?}");
    }
}

/// Kvrocks does that. The waiter would poll only at the end of its block time.
#[test]
fn messages_sent_as_arrays_hand_the_lock_on() {
    let server = Server::start();
    let (url, connections) = relay(&server, |text| text.replace(">3\r\n", "*3\r\n"));
    let guard = connect(&server.bare_url()).acquire("key").unwrap();
    let mutex = builder(&[url]).delay(PATIENCE).connect().unwrap();
    let waiter = Waiter::of(&mutex, "key");
    // Closes the callers' connection if the array is taken for a reply.
    let id = || mutex.servers().unwrap()[0].command(&["CLIENT", "ID"]).unwrap();
    let before = id();
    hand_on(guard, waiter);
    assert_eq!(id(), before, "{connections:?} connections");
}

/// Its confirmation is a push, so the next reply would be taken for that of SUBSCRIBE.
#[test]
fn subscribe_as_a_plain_command_shifts_no_replies() {
    let server = Server::start();
    let mutex = connect(&server.url());
    let batch = [["SUBSCRIBE", "news"], ["ECHO", "one"], ["ECHO", "two"]];
    let error = mutex.servers().unwrap()[0].commands(&batch).unwrap_err();
    assert!(error.to_string().contains("fits no request"), "{error}");
}

#[test]
fn server_that_answers_hello_3_with_proto_2_is_polled() {
    let server = Server::start();
    let (url, _) = relay(&server, |text| text.replace("HELLO\r\n$1\r\n3", "HELLO\r\n$1\r\n2"));
    let guard = connect(&server.bare_url()).acquire("key").unwrap();
    hand_on(guard, Waiter::of(&connect(&url), "key"));
    let stats = server.admin().cmd(&["INFO", "commandstats"]).text().unwrap();
    assert!(!stats.contains("cmdstat_subscribe"), "{stats}");
}

#[test]
fn huge_reply_is_refused_by_its_header() {
    for header in ["*20000000\r\n_\r\n", "%600000\r\n", "*2\r\n*999999\r\n", "$99999999999\r\n"] {
        let address = listen(move |mut client| {
            let _ = client.write_all(header.as_bytes());
            let _ = std::io::copy(&mut client, &mut std::io::sink());
        });
        let error = error_of(&format!("redis://{address}"));
        assert!(error.contains("the limit is"), "{header:?}: {error}");
    }
}

#[test]
fn passing_error_in_the_handshake_is_no_missing_feature() {
    let server = Server::start();
    for command in ["INFO", "GET"] {
        let proxy = Proxy::start(server.address());
        let busy = Action::Refuse("BUSY Redis is busy running a script.");
        proxy.rule(Rule::when(Matcher::command(command)).then(busy));
        let error = error_of(&proxy.url());
        assert!(error.contains("BUSY"), "{command}: {error}");
    }
}

/// As while a server restarts behind a load balancer.
#[test]
fn connection_that_closes_by_chance_leads_to_no_simpler_handshake() {
    let server = Server::start();
    for closed in 1..=2 {
        let proxy = Proxy::start(server.address());
        proxy.rule(Rule::when(Matcher::any()).first(closed).then(Action::CloseBefore));
        let mutex = builder(&[proxy.url()]).build().unwrap();
        let _guard = mutex.acquire(format!("key:{closed}")).unwrap();
        let info = mutex.servers().unwrap()[0].command(&["HELLO"]).unwrap();
        assert_eq!(info.list().unwrap()[5].int(), Some(3), "{info:?}");
    }
}

/// Redis closes the connection; other TLS servers send an alert first.
#[test]
fn plain_url_for_a_tls_port_names_rediss() {
    for alert in [&b""[..], b"\x15\x03\x03\x00\x02\x02\x0a"] {
        let address = listen(move |mut client| {
            let _ = client.read(&mut [0; 5]);
            let _ = client.write_all(alert);
        });
        for (url, remedy) in [
            (format!("redis://{address}"), "rediss://"),
            (format!("redis+cluster://{address}"), "rediss+cluster://"),
            (format!("redis+sentinel://{address}/locks"), "rediss+sentinel://"),
        ] {
            let error = error_of(&url);
            assert!(error.contains(remedy), "{error}");
        }
    }
}

#[test]
fn password_that_a_server_echoes_is_not_shown() {
    for prefix in ["", ":", "$", "-ERR cannot parse "] {
        let address = listen(move |mut client| {
            let mut bytes = [0; 1024];
            while let Ok(1..) = client.read(&mut bytes) {
                let _ = client.write_all(format!("{prefix}S3cret\r\n").as_bytes());
            }
        });
        let error = error_of(&format!("redis://:S3cret@{address}"));
        assert!(!error.contains("3cret"), "{error}");
    }
}

#[test]
fn tls_url_for_a_plain_port_names_redis() {
    let server = Server::start();
    let error = error_of(&format!("rediss://{}#insecure", server.address()));
    assert!(error.contains("redis://"), "{error}");
}

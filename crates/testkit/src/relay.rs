//! A relay that adds latency, refuses connections, and forgets them as a NAT does.
//!
//! Unlike [`Proxy`](crate::Proxy) it parses nothing, so it also carries TLS.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::server::Port;
use crate::{Server, eventually};

const NO_PANIC: &str = "no thread panics with the lock";

/// The first byte of a TLS handshake.
const TLS_RECORD: u8 = 0x16;

/// A relay to one server. Dropping it closes all connections.
#[derive(Debug)]
pub struct Relay {
    port: Port,
    link: Arc<Link>,
    listener: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Debug)]
struct Link {
    server: SocketAddr,
    /// Where a connection goes that begins with a TLS handshake.
    tls_port: u16,
    /// How long TCP's handshake takes.
    handshake: Duration,
    round_trip: Mutex<Duration>,
    is_closing: AtomicBool,
    flows: Mutex<Vec<Weak<Flow>>>,
}

/// One connection of a client.
#[derive(Debug)]
struct Flow {
    client: TcpStream,
    is_forgotten: AtomicBool,
}

impl Relay {
    /// A link on which each round trip takes `round_trip`, also that of TCP's handshake.
    #[must_use]
    pub fn start(server: SocketAddr, round_trip: Duration) -> Self {
        Self::opened(server, server.port(), round_trip)
    }

    /// One address for a server's plain port and its TLS port, since a Sentinel or a cluster names
    /// only one.
    #[must_use]
    pub fn with_tls(server: SocketAddr, tls_port: u16) -> Self {
        Self::opened(server, tls_port, Duration::ZERO)
    }

    fn opened(server: SocketAddr, tls_port: u16, round_trip: Duration) -> Self {
        let link = Arc::new(Link {
            server,
            tls_port,
            handshake: round_trip,
            round_trip: Mutex::new(round_trip),
            is_closing: AtomicBool::new(false),
            flows: Mutex::default(),
        });
        let port = Port::reserve().expect("a free port");
        let relay = Self { port, link, listener: Mutex::default() };
        relay.open();
        relay
    }

    /// Makes each of a cluster's `nodes` announce its relay, and waits until all nodes know that.
    pub fn announce(relays: &[Self], nodes: &[Server]) {
        for (node, relay) in nodes.iter().zip(relays) {
            node.admin().config_set("cluster-announce-port", &relay.port.number().to_string());
        }
        for admin in nodes.iter().map(Server::admin) {
            eventually(|| {
                let text = |command| admin.cmd(&["CLUSTER", command]).text().unwrap_or_default();
                let known = text("NODES");
                let is_known = |relay: &Self| known.contains(&format!("{}@", relay.address()));
                relays.iter().all(is_known) && text("INFO").contains("state:ok")
            });
        }
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port.number()))
    }

    /// Changes the latency of the data, but not that of TCP's handshake.
    pub fn set_round_trip(&self, round_trip: Duration) {
        *self.link.round_trip.lock().expect(NO_PANIC) = round_trip;
    }

    /// Discards all further traffic of the open connections, even a close. New ones work.
    pub fn forget_flows(&self) {
        self.link.each_flow(|flow| flow.is_forgotten.store(true, Ordering::SeqCst));
    }

    #[must_use]
    pub fn is_open(&self) -> bool {
        self.listener.lock().expect(NO_PANIC).is_some()
    }

    /// Ends [`close`](Self::close).
    pub fn open(&self) {
        let (listener, link) = (self.port.listen().expect("a reserved port"), self.link.clone());
        link.is_closing.store(false, Ordering::SeqCst);
        *self.listener.lock().expect(NO_PANIC) =
            Some(thread::spawn(move || link.accept_all(&listener)));
    }

    /// Closes all connections, and lets the system refuse new ones.
    pub fn close(&self) {
        let Some(listener) = self.listener.lock().expect(NO_PANIC).take() else { return };
        self.link.is_closing.store(true, Ordering::SeqCst);
        // Wakes the thread that waits for connections.
        let _ = TcpStream::connect(self.address());
        // The thread's panic is already printed, and a second panic in `drop` could abort.
        let _ = listener.join();
        self.link.each_flow(|flow| drop(flow.client.shutdown(Shutdown::Both)));
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.close();
    }
}

impl Link {
    fn each_flow(&self, action: impl Fn(&Flow)) {
        self.flows
            .lock()
            .expect(NO_PANIC)
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|it| action(&it));
    }

    fn accept_all(self: Arc<Self>, listener: &TcpListener) {
        let clients = listener.incoming().flatten();
        for client in clients.take_while(|_| !self.is_closing.load(Ordering::SeqCst)) {
            let flow = Arc::new(Flow { client, is_forgotten: AtomicBool::new(false) });
            self.flows.lock().expect(NO_PANIC).push(Arc::downgrade(&flow));
            let link = self.clone();
            // If the server is gone, the client's connection closes.
            thread::spawn(move || link.serve(&flow));
        }
    }

    fn serve(&self, flow: &Flow) -> io::Result<()> {
        let established = Instant::now() + self.handshake;
        let mut first = [0];
        flow.client.peek(&mut first)?;
        let port = if first == [TLS_RECORD] { self.tls_port } else { self.server.port() };
        let server = TcpStream::connect((self.server.ip(), port))?;
        flow.client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        thread::scope(|scope| {
            scope.spawn(|| self.forward(flow, &flow.client, &server, established));
            self.forward(flow, &server, &flow.client, established);
        });
        Ok(())
    }

    /// Delays each chunk by half a round trip, however many are under way.
    fn forward(&self, flow: &Flow, mut from: &TcpStream, mut to: &TcpStream, established: Instant) {
        let (chunks, in_flight) = mpsc::channel::<(Instant, Vec<u8>)>();
        let deliver = move || {
            for (due, bytes) in in_flight {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                if flow.is_forgotten.load(Ordering::SeqCst) {
                    continue;
                }
                if bytes.is_empty() || to.write_all(&bytes).is_err() {
                    let _ = to.shutdown(Shutdown::Write);
                }
            }
        };
        thread::scope(|scope| {
            scope.spawn(deliver);
            let mut buffer = vec![0; 16 * 1024];
            loop {
                let length = from.read(&mut buffer).unwrap_or(0);
                let due =
                    Instant::now().max(established) + *self.round_trip.lock().expect(NO_PANIC) / 2;
                if chunks.send((due, buffer[..length].to_vec())).is_err() || length == 0 {
                    break;
                }
            }
            drop(chunks);
        });
    }
}

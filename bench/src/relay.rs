//! A TCP relay that lengthens each round trip to a server, as a network would.
//!
//! The whole delay is applied to requests. Clients cannot tell that from half in each direction,
//! and it needs half as many timers. The relay sleeps and never spins, so it leaves the cores to
//! the clients and the server.

use crate::rounds::median;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

/// The delay that the relay adds to a round trip, in microseconds.
pub const ADDED_US: f64 = 500.0;

/// A relay to one server. Its threads run until the process exits.
pub struct Relay {
    server: SocketAddr,
    address: SocketAddr,
    delay_us: Arc<AtomicU64>,
}

/// Bytes on their way to the server. An empty packet closes the connection.
struct Packet {
    received: Instant,
    bytes: Vec<u8>,
    server: Arc<TcpStream>,
}

impl Relay {
    pub fn start(server: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("a bound socket");
        let delay_us = Arc::new(AtomicU64::new(ADDED_US as u64));
        let (packets, queue) = mpsc::channel();
        let delay = delay_us.clone();
        thread::spawn(move || deliver(&queue, &delay));
        thread::spawn(move || {
            for client in listener.incoming() {
                if let Err(error) = client.and_then(|client| link(client, server, packets.clone()))
                {
                    eprintln!("the relay dropped a connection: {error}");
                }
            }
        });
        Self { server, address, delay_us }
    }

    pub fn url(&self) -> String {
        format!("redis://{}", self.address)
    }

    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Shortens the delay by what the relay's own system calls and wake-ups take.
    pub fn calibrate(&self) {
        for _ in 0..3 {
            let [direct, relayed] = self.round_trips_us();
            let delay =
                self.delay_us.load(Ordering::Relaxed) as f64 + ADDED_US - (relayed - direct);
            self.delay_us.store(delay.clamp(0.0, ADDED_US) as u64, Ordering::Relaxed);
        }
    }

    /// The median time of a `PING` on loopback and through the relay.
    pub fn round_trips_us(&self) -> [f64; 2] {
        [self.server, self.address].map(|address| {
            let mut stream = TcpStream::connect(address).expect("a connection");
            let mut ping = |_| {
                let started = Instant::now();
                stream.write_all(b"PING\r\n").expect("an open connection");
                stream.read_exact(&mut [0; b"+PONG\r\n".len()]).expect("a reply");
                started.elapsed().as_secs_f64() * 1e6
            };
            median(&mut Vec::from_iter((0..200).map(&mut ping))).round()
        })
    }
}

/// Connects `client` to the server, with one reading thread for each direction.
fn link(client: TcpStream, server: SocketAddr, packets: Sender<Packet>) -> io::Result<()> {
    let (client, server) = (Arc::new(client), Arc::new(TcpStream::connect(server)?));
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (replies, to_client) = (server.clone(), client.clone());
    thread::Builder::new().spawn(move || {
        read_all(&replies, |bytes| drop((&*to_client).write_all(bytes)));
        let _ = to_client.shutdown(Shutdown::Both);
    })?;
    thread::Builder::new().spawn(move || {
        let send = |bytes: &[u8]| {
            let (received, server) = (Instant::now(), server.clone());
            let _ = packets.send(Packet { received, bytes: bytes.to_vec(), server });
        };
        read_all(&client, send);
        send(&[]);
    })?;
    Ok(())
}

fn read_all(mut stream: &TcpStream, each: impl Fn(&[u8])) {
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(length @ 1..) = stream.read(&mut buffer) {
        each(&buffer[..length]);
    }
}

/// Writes each packet when it is due. All have the same delay, so the queue is in that order.
fn deliver(queue: &Receiver<Packet>, delay_us: &AtomicU64) {
    for Packet { received, bytes, server } in queue {
        let delay = Duration::from_micros(delay_us.load(Ordering::Relaxed));
        thread::sleep(delay.saturating_sub(received.elapsed()));
        if bytes.is_empty() || (&*server).write_all(&bytes).is_err() {
            let _ = server.shutdown(Shutdown::Both);
        }
    }
}

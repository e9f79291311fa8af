//! A relay that adds latency, and forgets connections as a NAT does. Unlike the testkit's `Proxy`
//! it parses nothing, so it also carries TLS.

use redismutex_testkit::{Cluster, eventually};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// A relay to one server. It listens until the process exits.
pub(super) struct Relay {
    pub(super) address: SocketAddr,
    /// For each connection, whether it is forgotten.
    flows: Arc<Mutex<Vec<Arc<AtomicBool>>>>,
}

impl Relay {
    pub(super) fn start(server: SocketAddr, round_trip: Duration) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let relay = Self { address: listener.local_addr().unwrap(), flows: Arc::default() };
        let flows = relay.flows.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let is_forgotten = Arc::<AtomicBool>::default();
                flows.lock().unwrap().push(Arc::clone(&is_forgotten));
                // If the server is gone, the client's connection closes.
                let _ = link(&client, server, round_trip, &is_forgotten);
            }
        });
        relay
    }

    /// One relay for each node, which the nodes then announce as their addresses.
    pub(super) fn before_each(cluster: &Cluster, round_trip: Duration) -> Vec<Self> {
        let nodes = cluster.servers();
        let relays: Vec<_> = nodes.iter().map(|it| Self::start(it.address(), round_trip)).collect();
        for (node, relay) in nodes.iter().zip(&relays) {
            node.admin().config_set("cluster-announce-port", &relay.address.port().to_string());
        }
        for admin in nodes.iter().map(|node| node.admin()) {
            eventually(|| {
                let known = admin.cmd(&["CLUSTER", "NODES"]).text().unwrap();
                relays.iter().all(|relay| known.contains(&format!("{}@", relay.address)))
            });
        }
        relays
    }

    /// Discards all further traffic of the open connections, even a close. New ones work.
    pub(super) fn forget_flows(&self) {
        self.flows.lock().unwrap().iter().for_each(|it| it.store(true, Ordering::SeqCst));
    }
}

fn link(
    client: &TcpStream,
    server: SocketAddr,
    round_trip: Duration,
    is_forgotten: &Arc<AtomicBool>,
) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    // TCP's handshake takes a round trip too.
    let established = Instant::now() + round_trip;
    for (from, to) in [(client, &server), (&server, client)] {
        let (mut from, mut to) = (from.try_clone()?, to.try_clone()?);
        to.set_nodelay(true)?;
        let (packets, in_flight) = mpsc::channel();
        thread::spawn(move || {
            let mut buffer = [0; 16 * 1024];
            loop {
                let length = from.read(&mut buffer).unwrap_or(0);
                let due = Instant::now().max(established) + round_trip / 2;
                if packets.send((due, buffer[..length].to_vec())).is_err() || length == 0 {
                    break;
                }
            }
        });
        let is_forgotten = Arc::clone(is_forgotten);
        thread::spawn(move || {
            for (due, bytes) in in_flight {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                if !is_forgotten.load(Ordering::SeqCst)
                    && (bytes.is_empty() || to.write_all(&bytes).is_err())
                {
                    let _ = to.shutdown(Shutdown::Write);
                }
            }
        });
    }
    Ok(())
}

//! One address for a server's plain port and its TLS port, since a Sentinel or a cluster names only
//! one. The testkit's proxy parses requests, so it cannot carry TLS.

use redismutex_testkit::server::Port;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

/// The first byte of a TLS handshake.
const TLS_RECORD: u8 = 0x16;

struct Link {
    plain_port: u16,
    tls_port: u16,
    round_trip: Mutex<Duration>,
}

pub(crate) struct Relay {
    port: Port,
    link: Arc<Link>,
    listener: Mutex<Option<JoinHandle<()>>>,
}

impl Relay {
    pub(crate) fn start(plain_port: u16, tls_port: u16) -> Self {
        let link = Arc::new(Link { plain_port, tls_port, round_trip: Mutex::default() });
        let relay = Self { port: Port::reserve().unwrap(), link, listener: Mutex::default() };
        relay.open();
        relay
    }

    pub(crate) fn address(&self) -> SocketAddr {
        local(self.port.number())
    }

    pub(crate) fn set_round_trip(&self, round_trip: Duration) {
        *self.link.round_trip.lock().unwrap() = round_trip;
    }

    pub(crate) fn is_open(&self) -> bool {
        self.listener.lock().unwrap().is_some()
    }

    pub(crate) fn open(&self) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(self.address()).unwrap();
        let (listener, link) = (socket.listen(1024).unwrap(), self.link.clone());
        *self.listener.lock().unwrap() = Some(tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                connections.spawn(serve(listener.accept().await.unwrap().0, link.clone()));
            }
        }));
    }

    /// Closes all connections, and lets the system refuse new ones.
    pub(crate) fn close(&self) {
        let listener = self.listener.lock().unwrap().take().unwrap();
        listener.abort();
        assert!(Handle::current().block_on(listener).unwrap_err().is_cancelled());
    }
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

async fn serve(client: TcpStream, link: Arc<Link>) -> io::Result<()> {
    let mut first = [0];
    client.peek(&mut first).await?;
    let port = if first == [TLS_RECORD] { link.tls_port } else { link.plain_port };
    let server = TcpStream::connect(local(port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    tokio::select! {
        ended = forward(from_client, to_server, &link) => ended,
        ended = forward(from_server, to_client, &link) => ended,
    }
}

/// Delays each chunk by half a round trip, however many are under way.
async fn forward(source: OwnedReadHalf, target: OwnedWriteHalf, link: &Link) -> io::Result<()> {
    let (sender, mut chunks) = unbounded_channel();
    let read = async move {
        let mut buffer = vec![0; 16 * 1024];
        while source.readable().await.is_ok() {
            let due = Instant::now() + *link.round_trip.lock().unwrap() / 2;
            match source.try_read(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Ok(0) | Err(_) => break,
                Ok(count) => sender.send((due, buffer[..count].to_vec())).unwrap(),
            }
        }
        Ok(())
    };
    let write = async {
        while let Some((due, chunk)) = chunks.recv().await {
            if due > Instant::now() {
                sleep_until(due).await;
            }
            write_all(&target, &chunk).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(|_| ())
}

async fn write_all(target: &OwnedWriteHalf, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        target.writable().await?;
        match target.try_write(bytes) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            written => bytes = &bytes[written?..],
        }
    }
    Ok(())
}

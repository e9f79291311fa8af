//! A proxy that injects network faults between clients and one server.
//!
//! The proxy parses RESP, so a fault can target one request, reply or push. It keeps TCP's
//! guarantee: the bytes of a connection may be delayed, blocked or cut off, but never go missing
//! from the middle, which no client could detect.

mod down;
mod handle;
mod link;
mod pending;
mod rule;
mod shared;
mod up;

use std::fmt;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

pub use handle::RuleHandle;
pub use rule::{Action, Matcher, Rule, RuleBuilder};
pub use shared::Direction;

use crate::server::Port;
use crate::wait::patient;
use link::{ConnectionList, ProxiedConnection};
use rule::ActiveRule;
use shared::SharedState;

/// A TCP proxy in front of one server. It forwards everything until a test adds a fault.
///
/// Two threads serve each connection. Dropping the proxy closes all connections.
pub struct Proxy {
    shared: Arc<SharedState>,
    links: Arc<ConnectionList>,
    address: SocketAddr,
    listener: Option<JoinHandle<()>>,
    _port: Port,
}

impl Proxy {
    /// Listens on a free loopback port for connections to `target`.
    #[must_use]
    pub fn start(target: SocketAddr) -> Self {
        let port = Port::reserve().expect("a free port");
        let listener = port.listen().expect("the port is reserved");
        let address = listener.local_addr().expect("a bound socket has an address");
        let shared = Arc::new(SharedState::new(target));
        let links = Arc::<ConnectionList>::default();
        let accepting = (Arc::clone(&shared), Arc::clone(&links));
        let listener = thread::spawn(move || accept_all(&listener, &accepting.0, &accepting.1));
        Self { shared, links, address, listener: Some(listener), _port: port }
    }

    /// [`bare_url`](Self::bare_url), made [`patient`]. Further parameters follow with `&`.
    #[must_use]
    pub fn url(&self) -> String {
        patient(self.bare_url())
    }

    /// `redis://127.0.0.1:port/0`.
    #[must_use]
    pub fn bare_url(&self) -> String {
        format!("redis://{}/0", self.address)
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sends new connections to another server, as after a failover behind one address. Open
    /// connections stay until [`close_all`](Self::close_all).
    pub fn turn_to(&self, target: SocketAddr) {
        self.shared.update(|state| state.target = target);
    }

    /// Adds a rule, which stays until removed. If several rules apply to a message, the oldest
    /// wins.
    pub fn rule(&self, rule: Rule) -> RuleHandle {
        let active = Arc::new(ActiveRule::new(rule));
        self.shared.update(|state| state.rules.push(Arc::clone(&active)));
        RuleHandle { active, shared: Arc::downgrade(&self.shared) }
    }

    /// Removes every rule. Messages that are already held still wait for [`let_go`](Self::let_go).
    pub fn clear_rules(&self) {
        self.shared.update(|state| state.rules.clear());
    }

    /// Forwards the messages that [`Action::HoldRequest`] and [`Action::HoldReply`] are holding.
    pub fn let_go(&self) {
        self.shared.update(|state| state.releases += 1);
    }

    /// Blocks all data in one direction, even a close, until [`heal`](Self::heal). The blocked data
    /// then arrives, as after a TCP retransmission. New connections are accepted but get no reply.
    pub fn blackhole(&self, direction: Direction) {
        self.shared.update(|state| state.modes.blackhole(direction));
    }

    /// Resets new connections. Open connections stay.
    pub fn refuse(&self) {
        self.shared.update(|state| state.modes.refuse = true);
    }

    /// Accepts new connections but does not forward them until [`heal`](Self::heal). Open
    /// connections stay.
    pub fn accept_and_hang(&self) {
        self.shared.update(|state| state.modes.hang = true);
    }

    /// Closes every connection and refuses new ones, until [`heal`](Self::heal).
    pub fn cut(&self) {
        // In this order, because a client reconnects at once.
        self.refuse();
        self.close_all();
    }

    /// Ends [`blackhole`](Self::blackhole), [`refuse`](Self::refuse), [`cut`](Self::cut) and
    /// [`accept_and_hang`](Self::accept_and_hang).
    pub fn heal(&self) {
        self.shared.update(|state| state.modes.heal());
    }

    /// Closes every connection. Held and blocked data is lost.
    pub fn close_all(&self) {
        for link in self.links.open() {
            link.close();
        }
    }

    /// Adds at least this latency in each direction. Zero removes it.
    pub fn delay_all(&self, delay: Duration) {
        self.shared.update(|state| state.modes.delay = delay);
    }

    /// Turns on or off drip mode, in which all data is sent byte by byte.
    pub fn drip(&self, on: bool) {
        self.shared.update(|state| state.modes.drip = on);
    }

    /// The number of requests from clients, including dropped ones.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.shared.look(|state| state.requests)
    }

    /// How many of the requests in the [`log`](Self::log) match.
    #[must_use]
    pub fn requests_matching(&self, matcher: &Matcher) -> usize {
        self.log().iter().filter(|args| matcher.is_request(args)).count()
    }

    /// Waits until the [`log`](Self::log) has `count` matching requests. Returns `false` on
    /// timeout.
    #[must_use]
    pub fn wait_for(&self, matcher: &Matcher, count: usize, timeout: Duration) -> bool {
        self.shared.wait(Some(Instant::now() + timeout), |state| {
            state.log.iter().filter(|args| matcher.is_request(args)).count() >= count
        })
    }

    /// The latest 100 000 requests that were forwarded to the server, in order.
    #[must_use]
    pub fn log(&self) -> Vec<Vec<Vec<u8>>> {
        self.shared.look(|state| state.log.iter().cloned().collect())
    }

    /// Empties the log and starts counting requests from zero.
    pub fn clear_log(&self) {
        self.shared.update(|state| {
            state.log.clear();
            state.requests = 0;
        });
    }

    /// How many connections clients have made, refused ones included.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.shared.look(|state| state.connections)
    }

    #[must_use]
    pub fn open_connections(&self) -> usize {
        self.links.open().len()
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "proxy {} to {}", self.address, self.shared.target())
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.update(|state| state.ended = true);
        self.close_all();
        // Wakes the thread that waits for connections.
        let _ = TcpStream::connect(self.address);
        if let Some(listener) = self.listener.take() {
            // The thread's panic is already printed, and a second panic in `drop` could abort.
            let _ = listener.join();
        }
    }
}

fn accept_all(listener: &TcpListener, shared: &Arc<SharedState>, links: &ConnectionList) {
    let mut serving: Vec<JoinHandle<()>> = Vec::new();
    for client in listener.incoming() {
        if shared.look(|state| state.ended) {
            break;
        }
        serving.retain(|thread| !thread.is_finished());
        // Under one lock, so that `Proxy::cut` misses no connection that was let in before it.
        shared.update(|state| {
            state.connections += 1;
            match client {
                Ok(client) if state.modes.refuse => link::reset_on_close(&client),
                Ok(client) => {
                    let link = Arc::new(ProxiedConnection::new(Arc::clone(shared), client));
                    links.add(&link);
                    serving.push(thread::spawn(move || serve(link)));
                }
                Err(error) => eprintln!("fault proxy: cannot accept: {error}"),
            }
        });
    }
    for thread in serving {
        let _ = thread.join();
    }
}

fn serve(link: Arc<ProxiedConnection>) {
    if let Err(error) = connect(&link) {
        // Reset the client, as an unreachable server would.
        link.reset();
        // A refusal is not reported, because tests often stop the server on purpose.
        if error.kind() != io::ErrorKind::ConnectionRefused {
            eprintln!("fault proxy: cannot reach {}: {error}", link.shared.target());
        }
        return;
    }
    let for_replies = Arc::clone(&link);
    let replies = thread::spawn(move || down::run(&for_replies));
    up::run(&link);
    // Drop before joining: a reset is sent only when the last reference to the socket is gone.
    drop(link);
    let _ = replies.join();
}

fn connect(link: &ProxiedConnection) -> io::Result<()> {
    let may_connect = |modes: &shared::FaultModes| !modes.hang && !modes.stuck(Direction::ToServer);
    if link.pause(None, |state| may_connect(&state.modes)).is_err() {
        return Ok(());
    }
    // Without a timeout, connecting to a stopped server with a full backlog takes minutes.
    link.attach(TcpStream::connect_timeout(&link.shared.target(), Duration::from_secs(5))?)
}

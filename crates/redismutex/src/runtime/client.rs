//! The servers and background tasks that all clones of one mutex share.

use super::os::{OsEnv, Reader, waited_for};
use super::token::Tokens;
use crate::net::config::{Address, Endpoint, Topology};
use crate::net::connection::Connection;
use crate::net::connector::identity::ClusterMembers;
use crate::net::dial::Target;
use crate::net::sentinel::SentinelClient;
use crate::sys::reactor::TaskHandle;
use crate::sys::threads::Threads;
use redismutex_core::AfterRestart;
use redismutex_core::engine::{Env as _, Inbox, Lane, Node, Route, Servers, Watchdog, lock};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

/// How long dropping the last handle waits for pending releases.
const LAST_RELEASES_TIMEOUT: Duration = Duration::from_secs(1);
const LAST_RELEASES_POLL_INTERVAL: Duration = Duration::from_micros(200);

/// The connections and background tasks of a mutex. Holds no state of any lock.
pub(crate) struct Client {
    pub(crate) servers: Arc<Servers<OsEnv>>,
    pub(crate) tokens: Tokens,
    /// Each node that is found through Sentinels, with those Sentinels.
    sentinels: Vec<(Arc<SentinelClient>, Arc<Node<OsEnv>>)>,
    address: String,
    /// The tasks that listen to Sentinels. `None` until `ready` has started the background tasks.
    background: Mutex<Option<Vec<TaskHandle>>>,
    /// Whether the mutex was ever used in a tokio runtime.
    was_in_runtime: AtomicBool,
}

pub(crate) enum StartError {
    /// The mutex was created before a fork, and this is the child.
    Forked,
    NoThread(io::Error),
}

impl Client {
    /// `voters` has a single entry, or one for each independent server of a quorum.
    pub(crate) fn new(voters: Vec<Topology>, reader: Reader) -> io::Result<Self> {
        let (threads, tokens) = (Threads::shared()?, Tokens::default());
        let (inbox, process) = (Arc::new(Inbox::default()), tokens.short_id()?.into());
        // A waiting thread can read one connection at a time, not those of several voters.
        let reader = if voters.len() == 1 { reader } else { reader.for_quorum() };
        let os = |target| OsEnv::new(threads.clone(), target, reader.clone());
        let (mut sentinels, is_alone) = (Vec::new(), voters.len() == 1);
        let route = |mut topology: Topology| {
            let deployment = topology.access_mut().deployment;
            let may_settle = deployment.after_restart.unwrap_or_default() == AfterRestart::Settle;
            match topology {
                Topology::Standalone(address) => {
                    let (env, inbox) = (os(Target::Server(Arc::new(address))), inbox.clone());
                    match (deployment.acknowledged_by, may_settle) {
                        // `acknowledged_by` implies replicas, and so a possible manual failover.
                        (Some(1..), _) => Route::replicated(env, inbox, deployment),
                        (_, true) if is_alone => Route::restarted(env, inbox, deployment),
                        (_, true) => Route::voting(env, inbox, deployment),
                        (_, false) => Route::server(env, inbox),
                    }
                }
                Topology::Sentinel { hosts, service, login, access } => {
                    let found_by = Arc::new(SentinelClient::new(hosts, service, login, access));
                    let env = os(Target::Sentinel(found_by.clone()));
                    let route = Route::replicated(env, inbox.clone(), deployment);
                    sentinels
                        .extend(route.nodes().into_iter().map(|node| (found_by.clone(), node)));
                    route
                }
                Topology::Cluster { hosts, access } => {
                    let members = Arc::new(ClusterMembers::new(hosts.clone()));
                    let seed = |host| {
                        let (endpoint, access) = (Endpoint::Tcp(host), access.clone());
                        os(Target::Node(Arc::new(Address { endpoint, access }), members.clone()))
                    };
                    let seeds = hosts.into_iter().map(seed).collect();
                    Route::cluster(seeds, inbox.clone(), deployment)
                }
            }
        };
        let address = voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ");
        let voters: Vec<_> = voters.into_iter().map(route).collect();
        let env = voters[0].env().clone();
        let servers = Arc::new(Servers::new(env, inbox, process, voters));
        let (background, was_in_runtime) = (Mutex::default(), AtomicBool::new(false));
        Ok(Self { servers, tokens, sentinels, address, background, was_in_runtime })
    }

    pub(crate) fn env(&self) -> &OsEnv {
        self.servers.env()
    }

    /// The servers' URLs without logins.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Starts the threads and background tasks on first use.
    pub(crate) fn ready(&self) -> Result<(), StartError> {
        if !self.env().is_of_this_process() {
            return Err(StartError::Forked);
        }
        #[cfg(feature = "tokio")]
        if tokio::runtime::Handle::try_current().is_ok() {
            self.was_in_runtime.store(true, Ordering::Relaxed);
        }
        let mut background = lock(&self.background);
        if background.is_none() {
            let threads = self.env().threads();
            threads.start().map_err(StartError::NoThread)?;
            threads.reactor.spawn(RestartAfterPanic(Watchdog::new(self.servers.clone())));
            let follow = |(sentinels, node): &(Arc<SentinelClient>, Arc<Node<OsEnv>>)| {
                let (connector, node) = (self.env().connector(), Arc::downgrade(node));
                let leave = move |finder| {
                    if let Some(node) = node.upgrade() {
                        node.replaced("the Sentinels name another primary", finder);
                    }
                };
                threads.reactor.spawn(sentinels.clone().follow(connector, Arc::new(leave)))
            };
            *background = Some(self.sentinels.iter().map(follow).collect());
        }
        Ok(())
    }

    /// Whether dropping the last handle may block. It must not in async code, but of all executors
    /// only tokio can be detected.
    fn may_wait(&self) -> bool {
        #[cfg(feature = "tokio")]
        if tokio::runtime::Handle::try_current().is_ok() {
            return false;
        }
        match self.env().reader() {
            // If tokio was used before, it has presumably shut down, so blocking is safe.
            Reader::Executor => self.was_in_runtime.load(Ordering::Relaxed),
            Reader::Waiters | Reader::Reactor | Reader::External(_) => true,
        }
    }

    /// Waits for pending releases, because the process may be about to exit.
    fn finish(&self) {
        let background = &self.servers.inbox().background;
        let until = self.env().now() + LAST_RELEASES_TIMEOUT;
        while background.pending_releases() > 0 && self.env().now() < until {
            background.check_now();
            std::thread::sleep(LAST_RELEASES_POLL_INTERVAL);
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        if !self.env().is_of_this_process() {
            // In a forked child there are no threads to stop, and connections are the parent's.
            std::mem::forget(self.servers.clone());
            return;
        }
        let background = lock(&self.background).take();
        if self.may_wait() && background.is_some() {
            self.finish();
        }
        background.into_iter().flatten().for_each(|task| task.cancel());
        // The watchdog finishes the pending releases, and then drops the servers and connections.
        self.servers.inbox().background.close();
    }
}

/// Keeps polling the watchdog after a panic. Otherwise no later lease would be renewed.
struct RestartAfterPanic(Watchdog<OsEnv>);

impl Future for RestartAfterPanic {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let poll = AssertUnwindSafe(|| Pin::new(&mut self.0).poll(cx));
        catch_unwind(poll).unwrap_or_else(|_| {
            cx.waker().wake_by_ref();
            Poll::Pending
        })
    }
}

/// The connection that a blocked caller must read itself, if any. In a cluster, this is the one
/// that the caller's future awaits.
pub(crate) fn read_by_waiters(client: &Client) -> Option<Arc<Connection>> {
    if !matches!(client.env().reader(), Reader::Waiters) {
        return None;
    }
    if let Some(node) = client.servers.only_node() {
        return node.current(Lane::Callers);
    }
    client.servers.connection(waited_for()?)
}

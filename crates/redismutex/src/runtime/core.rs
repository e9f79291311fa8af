//! What all clones of one mutex share: its servers and their background. No lock's state.

use super::os::{Os, Reader, waited_for};
use super::token::Tokens;
use crate::net::config::{Address, Place, Topology};
use crate::net::connection::Connection;
use crate::net::connector::identity::Members;
use crate::net::dial::Target;
use crate::net::sentinel::Sentinels;
use crate::sys::reactor::TaskId;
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

/// How long the end of a process is held up for locks that could not be released yet.
const LAST_RELEASES_TIMEOUT: Duration = Duration::from_secs(1);
const LAST_RELEASES_POLL_INTERVAL: Duration = Duration::from_micros(200);

/// What all clones of one mutex share.
pub(crate) struct Core {
    pub(crate) servers: Arc<Servers<Os>>,
    pub(crate) tokens: Tokens,
    /// The Sentinels that name the primary of a node.
    sentinels: Vec<(Arc<Sentinels>, Arc<Node<Os>>)>,
    /// The URLs without logins.
    shown: String,
    /// The tasks that follow Sentinels; `None`: nothing was started.
    background: Mutex<Option<Vec<TaskId>>>,
    /// Whether it was used in a tokio runtime.
    was_in_runtime: AtomicBool,
}

/// Why a mutex cannot be used here.
pub(crate) enum Unusable {
    /// It was made before a fork, and this is the child.
    Forked,
    /// The system gives no thread.
    NoThread(io::Error),
}

impl Core {
    /// `voters`: the way to the locks, or several that vote.
    pub(crate) fn new(voters: Vec<Topology>, reader: Reader) -> io::Result<Self> {
        let (threads, tokens) = (Threads::shared()?, Tokens::default());
        let (inbox, process) = (Arc::new(Inbox::default()), tokens.short_id()?.into());
        // A waiting thread can read one connection at a time, not those of several voters.
        let reader = if voters.len() == 1 { reader } else { reader.of_several() };
        let os = |target| Os::new(threads.clone(), target, reader.clone());
        let (mut sentinels, is_alone) = (Vec::new(), voters.len() == 1);
        let route = |mut topology: Topology| {
            let deployment = topology.access_mut().deployment;
            let may_settle = deployment.after_restart.unwrap_or_default() == AfterRestart::Settle;
            match topology {
                Topology::Standalone(address) => {
                    let (env, inbox) = (os(Target::Server(Arc::new(address))), inbox.clone());
                    match (deployment.acknowledged_by, may_settle) {
                        // It has replicas, and somebody promotes them by hand.
                        (Some(1..), _) => Route::replicated(env, inbox, deployment),
                        (_, true) if is_alone => Route::restarted(env, inbox, deployment),
                        (_, true) => Route::voting(env, inbox, deployment),
                        (_, false) => Route::server(env, inbox),
                    }
                }
                Topology::Sentinel { hosts, service, login, access } => {
                    let found_by = Arc::new(Sentinels::new(hosts, service, login, access));
                    let env = os(Target::Sentinel(found_by.clone()));
                    let route = Route::replicated(env, inbox.clone(), deployment);
                    sentinels
                        .extend(route.nodes().into_iter().map(|node| (found_by.clone(), node)));
                    route
                }
                Topology::Cluster { hosts, access } => {
                    let members = Arc::new(Members::new(hosts.clone()));
                    let seed = |host| {
                        let (place, access) = (Place::Tcp(host), access.clone());
                        os(Target::Node(Arc::new(Address { place, access }), members.clone()))
                    };
                    let seeds = hosts.into_iter().map(seed).collect();
                    Route::cluster(seeds, inbox.clone(), deployment)
                }
            }
        };
        let shown = voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ");
        let voters: Vec<_> = voters.into_iter().map(route).collect();
        let env = voters[0].env().clone();
        let servers = Arc::new(Servers::new(env, inbox, process, voters));
        let (background, was_in_runtime) = (Mutex::default(), AtomicBool::new(false));
        Ok(Self { servers, tokens, sentinels, shown, background, was_in_runtime })
    }

    pub(crate) fn env(&self) -> &Os {
        self.servers.env()
    }

    /// Where the locks are, without a password.
    pub(crate) fn address(&self) -> &str {
        &self.shown
    }

    /// Starts what an acquisition needs.
    pub(crate) fn ready(&self) -> Result<(), Unusable> {
        if !self.env().is_of_this_process() {
            return Err(Unusable::Forked);
        }
        #[cfg(feature = "tokio")]
        if tokio::runtime::Handle::try_current().is_ok() {
            self.was_in_runtime.store(true, Ordering::Relaxed);
        }
        let mut background = lock(&self.background);
        if background.is_none() {
            let threads = self.env().threads();
            threads.start().map_err(Unusable::NoThread)?;
            threads.reactor.spawn(RestartAfterPanic(Watchdog::new(self.servers.clone())));
            let follow = |(sentinels, node): &(Arc<Sentinels>, Arc<Node<Os>>)| {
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

    /// Whether the last handle may wait in its drop. It must not in async code, and only tokio can
    /// be asked whether this is some.
    fn may_wait(&self) -> bool {
        #[cfg(feature = "tokio")]
        if tokio::runtime::Handle::try_current().is_ok() {
            return false;
        }
        match self.env().reader() {
            // Its runtime has ended: what is owed is the background's now.
            Reader::Executor => self.was_in_runtime.load(Ordering::Relaxed),
            Reader::Waiters | Reader::Reactor | Reader::External(_) => true,
        }
    }

    /// Waits until what is owed has been given back: the process may be about to end.
    fn finish(&self) {
        let background = &self.servers.inbox().background;
        let until = self.env().now() + LAST_RELEASES_TIMEOUT;
        while background.owed() > 0 && self.env().now() < until {
            background.look_now();
            std::thread::sleep(LAST_RELEASES_POLL_INTERVAL);
        }
    }
}

impl Drop for Core {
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
        // The watchdog goes on until nothing is owed, and drops the servers with their connections.
        self.servers.inbox().background.close();
    }
}

/// A watchdog that goes on after a panic: without it, every later lease would end unrenewed.
struct RestartAfterPanic(Watchdog<Os>);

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

/// The connection that a waiting thread has to read. A cluster has several: then the one that its
/// future waits for.
pub(crate) fn read_by_waiters(core: &Core) -> Option<Arc<Connection>> {
    if !matches!(core.env().reader(), Reader::Waiters) {
        return None;
    }
    if let Some(node) = core.servers.only_node() {
        return node.current(Lane::Callers);
    }
    core.servers.connection(waited_for()?)
}

//! Fetches the logins of one mutex from its callback, on helper threads.

mod fetches;
mod source;

pub use self::source::LoginSource;
pub(crate) use self::source::{REMEDY_FOR_TOKEN, with_login_hint};

use self::fetches::{Failure, FetchNumber, Fetches, Step, Wait};
use super::config::{Credentials, Login, ServerAddress};
use super::connector::{Connector, helper_thread, unreachable, without_panic};
use crate::sys::clock;
use crate::sys::limits::{names_limit, with_remedy};
use crate::sys::sleep::Sleep;
use redismutex_core::Instant;
use redismutex_core::engine::DialStage;
use redismutex_core::protocol::Fault;
use redismutex_core::sync::{Mutex, lock, may_wake, replace_waker};
use redismutex_core::text::{rounded, with_hint};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

const IF_SLOW: &str = "if their source is only slow, raise reply_timeout";

/// The callback of one built mutex, and its calls. A forked child builds a mutex of its own, and so
/// never waits for a thread of its parent.
pub(crate) struct LoginFetcher {
    ask: Credentials,
    source: LoginSource,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    fetches: Fetches,
    /// By the id of each [`Waiter`].
    wakers: BTreeMap<u64, Option<Waker>>,
    next_waiter: u64,
}

/// A login, and the fetch that has returned it.
pub(crate) struct FetchedLogin {
    pub(crate) login: Login,
    number: FetchNumber,
    /// The first fetch that began after this login was asked for.
    first_unshared: FetchNumber,
}

impl FetchedLogin {
    /// Whether the login may be older than a call of the callback for this connection would be.
    pub(crate) fn is_shared(&self) -> bool {
        self.number < self.first_unshared
    }
}

impl LoginFetcher {
    pub(crate) fn new(ask: Credentials, source: LoginSource) -> Arc<Self> {
        Arc::new(Self { ask, source, state: Mutex::default() })
    }

    /// The login for a connection to `address`. If it is to replace a `refused` one, it comes from
    /// a fetch that began after that was asked for.
    pub(crate) async fn login(
        self: &Arc<Self>,
        connector: &Connector,
        address: &ServerAddress,
        refused: Option<&FetchedLogin>,
    ) -> Result<FetchedLogin, Fault> {
        let now = clock::now();
        let (mut wait, waiter) = self.begin_wait(connector, now);
        if let Some(refused) = refused {
            wait.accept_only_from(refused.first_unshared);
        }
        // Optional work has waited for an overdue source once, and does not wait for it again.
        let is_overdue = lock(&self.state).fetches.is_overdue(now);
        let stage = if is_overdue { DialStage::Opening } else { DialStage::FetchingLogin };
        connector.set_stage(stage, &with_hint("the credentials took too long", IF_SLOW));
        let outcome = poll_fn(|cx| waiter.poll(&mut wait, connector, cx)).await;
        if !matches!(outcome, Err(Failure::TimedOut)) {
            connector.answered(clock::now());
        }
        match outcome {
            Ok((number, login)) => {
                connector.set_step("");
                let first_unshared = wait.first_unshared();
                Ok(FetchedLogin { login: login.or_user_of(address), number, first_unshared })
            }
            Err(Failure::OfSource(why)) => {
                let fault =
                    unreachable(address, format!("the credentials: {why}")).of_wrong_setting();
                Err(if names_limit(&why) { fault.of_host_limit() } else { fault })
            }
            // Optional work may run, but the server was not asked, so it does not count as down.
            Err(Failure::TimedOut) => {
                let limit = connector.limits().system_step();
                let why = format!("the credentials took longer than {}", rounded(limit));
                Err(unreachable(address, why).with_hint(IF_SLOW).without_outage())
            }
        }
    }

    /// Keeps further connections from reusing a login that a server has refused.
    pub(crate) fn on_refused(&self, refused: &FetchedLogin) {
        lock(&self.state).fetches.on_refused(refused.number);
    }

    fn begin_wait(self: &Arc<Self>, connector: &Connector, now: Instant) -> (Wait, Waiter<'_>) {
        let limit = connector.limits().system_step();
        let mut state = lock(&self.state);
        state.next_waiter += 1;
        let wait = state.fetches.wait(connector.lane, self.source.is_shared(), limit, now);
        (wait, Waiter { fetcher: self, id: state.next_waiter })
    }

    fn start(self: &Arc<Self>, number: FetchNumber) {
        let this = self.clone();
        let fetch = move || {
            let outcome = without_panic(|| (this.ask)());
            this.finish(number, outcome.map(|(user, password)| Login { user, password }));
        };
        if let Err(error) = helper_thread().spawn(fetch) {
            self.finish(number, Err(format!("no thread for them: {}", with_remedy(&error))));
        }
    }

    fn finish(&self, number: FetchNumber, outcome: Result<Login, String>) {
        may_wake();
        let now = clock::now();
        let mut state = lock(&self.state);
        state.fetches.on_ended(number, outcome, now);
        let wakers = std::mem::take(&mut state.wakers);
        drop(state);
        wakers.into_values().flatten().for_each(Waker::wake);
    }
}

/// Removes its waker on drop, because a hung source would never do that.
struct Waiter<'a> {
    fetcher: &'a Arc<LoginFetcher>,
    id: u64,
}

impl Waiter<'_> {
    fn poll(
        &self,
        wait: &mut Wait,
        connector: &Connector,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(FetchNumber, Login), Failure>> {
        loop {
            let now = clock::now();
            let mut state = lock(&self.fetcher.state);
            let step = state.fetches.step(wait, now);
            let former = replace_waker(state.wakers.entry(self.id).or_default(), cx.waker());
            drop(state);
            drop(former);
            match step {
                Step::Done(outcome) => return Poll::Ready(outcome),
                Step::Start(number) => self.fetcher.start(number),
                // The reactor polls this task, and keeps the deadline after the `Sleep` is dropped.
                Step::WaitUntil(when) => {
                    ready!(pin!(Sleep::new(when, connector.timer.clone())).poll(cx));
                }
            }
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let waker = lock(&self.fetcher.state).wakers.remove(&self.id);
        drop(waker);
    }
}

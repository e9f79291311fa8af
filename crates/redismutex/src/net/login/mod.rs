//! Fetches the logins of one mutex from its callback, on helper threads.

mod fetches;
mod source;

pub use self::source::LoginSource;
pub(crate) use self::source::{REMEDY_FOR_TOKEN, with_login_hint};

use self::fetches::{Failure, FetchNumber, Fetches, Purpose, Step, Wait};
use super::config::{Credentials, Login, ServerAddress};
use super::connector::{Connector, helper_thread, unreachable, without_panic};
use crate::sys::clock;
use crate::sys::limits::{names_limit, with_remedy};
use crate::sys::sleep::Sleep;
use redismutex_core::Instant;
use redismutex_core::engine::{ConnectOptions, DialStage, Lane};
use redismutex_core::protocol::Fault;
use redismutex_core::sync::{Mutex, lock, may_wake, replace_waker};
use redismutex_core::text::{rounded, with_hint};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

const IF_SLOW: &str = "if their source is only slow, raise reply_timeout";
const IF_HUNG: &str = "give their source a timeout, or raise reply_timeout if it is only slow";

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
    /// By the id of each [`Logins`].
    wakers: BTreeMap<u64, Option<Waker>>,
    next_waiter: u64,
}

impl LoginFetcher {
    pub(crate) fn new(ask: Credentials, source: LoginSource) -> Arc<Self> {
        Arc::new(Self { ask, source, state: Mutex::default() })
    }

    /// Whether a fetch may be slow or fail. Connections then share one, and are worth keeping open.
    pub(crate) fn is_costly(&self) -> bool {
        matches!(self.source, LoginSource::Callback | LoginSource::Command { .. })
    }

    /// The logins for one attempt to connect.
    pub(crate) fn logins<'a>(
        self: &'a Arc<Self>,
        connector: &'a Connector,
        options: &ConnectOptions,
    ) -> Logins<'a> {
        let purpose = match options.lane {
            _ if !self.is_costly() => Purpose::Unshared,
            _ if options.is_visit => Purpose::Visit,
            Lane::Callers => Purpose::Calls,
            Lane::Background => Purpose::Leases,
        };
        // A holder gets this long limit too, because a fetch that hangs is repeated within it.
        let limit = connector.link.limits().for_connecting().system_step();
        let mut state = lock(&self.state);
        state.next_waiter += 1;
        let wait = state.fetches.wait(purpose, limit, clock::now());
        Logins { fetcher: self, connector, id: state.next_waiter, wait }
    }

    fn start(self: &Arc<Self>, number: FetchNumber, now: Instant) {
        // The command line has run its first fetch ahead, and that time counts as the fetch's.
        let begun = if number == 1 { now.earlier(self.source.head_start()) } else { now };
        let this = self.clone();
        let fetch = move || {
            let outcome = without_panic(|| (this.ask)());
            this.finish(number, outcome.map(|(user, password)| Login { user, password }), begun);
        };
        if let Err(error) = helper_thread().spawn(fetch) {
            let why = format!("no thread for them: {}", with_remedy(&error));
            self.finish(number, Err(why), begun);
        }
    }

    fn finish(&self, number: FetchNumber, outcome: Result<Login, String>, begun: Instant) {
        may_wake();
        let now = clock::now();
        let mut state = lock(&self.state);
        state.fetches.on_ended(number, outcome, begun, now);
        let wakers = std::mem::take(&mut state.wakers);
        drop(state);
        wakers.into_values().flatten().for_each(Waker::wake);
    }

    /// Adds the likely cause and its remedy to the fact that a wait `took` too long.
    fn explain_delay(&self, took: &str) -> (String, &'static str) {
        let fact = format!("the credentials took {took}");
        match lock(&self.state).fetches.unanswered() {
            0 | 1 => (fact, IF_SLOW),
            hung => (format!("{fact}: {hung} calls of their source hang or are slow"), IF_HUNG),
        }
    }
}

/// The logins that one attempt to connect may try. It removes its waker on drop, because a hung
/// source would never do that.
pub(crate) struct Logins<'a> {
    fetcher: &'a Arc<LoginFetcher>,
    connector: &'a Connector,
    id: u64,
    wait: Wait,
}

impl Logins<'_> {
    /// Waits for the next login at `address`.
    pub(crate) async fn next(&mut self, address: &ServerAddress) -> Result<Login, Fault> {
        let Self { fetcher, connector, .. } = *self;
        let outcome = poll_fn(|cx| self.poll(cx)).await;
        if !matches!(outcome, Err(Failure::TimedOut(_))) {
            connector.answered(clock::now());
        }
        match outcome {
            Ok(login) => {
                connector.set_step("");
                Ok(login.or_user_of(address))
            }
            Err(Failure::OfSource(why)) => {
                let fault =
                    unreachable(address, format!("the credentials: {why}")).of_wrong_setting();
                Err(if names_limit(&why) { fault.of_host_limit() } else { fault })
            }
            // Optional work may run, but the server was not asked, so it does not count as down.
            Err(Failure::TimedOut(limit)) => {
                let (why, hint) = fetcher.explain_delay(&format!("longer than {}", rounded(limit)));
                Err(unreachable(address, why).with_hint(hint).without_outage())
            }
        }
    }

    /// Records that the server has refused the last login. Returns whether another is worth a try.
    pub(crate) fn on_refused(&mut self) -> bool {
        lock(&self.fetcher.state).fetches.on_refused(&mut self.wait, clock::now())
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Login, Failure>> {
        loop {
            let now = clock::now();
            let mut state = lock(&self.fetcher.state);
            let step = state.fetches.step(&mut self.wait, now);
            let former_waker = replace_waker(state.wakers.entry(self.id).or_default(), cx.waker());
            drop(state);
            // Dropped after the unlock, because a waker may own a future.
            drop(former_waker);
            match step {
                Step::Done(outcome) => return Poll::Ready(outcome),
                Step::Start(number) => self.fetcher.start(number, now),
                Step::WaitUntil(when) => {
                    self.show_progress();
                    // The reactor polls this task, and keeps the deadline after the `Sleep` is
                    // dropped.
                    ready!(pin!(Sleep::new(when, self.connector.timer.clone())).poll(cx));
                }
            }
        }
    }

    /// Tells the callers what the attempt waits for, in case they time out first.
    fn show_progress(&self) {
        // Optional work has waited for an overdue source once, and does not wait for it again.
        let stage =
            if self.wait.is_overdue { DialStage::Opening } else { DialStage::FetchingLogin };
        let (why, hint) = self.fetcher.explain_delay("too long");
        self.connector.set_stage(stage, &with_hint(&why, hint));
    }
}

impl Drop for Logins<'_> {
    fn drop(&mut self) {
        let waker = lock(&self.fetcher.state).wakers.remove(&self.id);
        drop(waker);
    }
}

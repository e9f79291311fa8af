//! Runs one cell: holds the lock, brings about the ending, and checks the promises.

use redismutex::{Error, Lease, Loss, RedisMutex, blocking};
use redismutex_testkit::proxy::Direction;
use redismutex_testkit::{Admin, LONG_LEASE, PATIENCE, Proxy, RENEWED_LEASE, child, patient};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Wake, Waker};
use std::thread;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

use crate::Ending;
use crate::support::{Kind, ms, within};
use crate::telemetry::{self, count, gauge, logged};
use crate::ways::{Outcome, Way, Work};

/// A short freeze leaves less than the third of a lease that a holder sleeps between renewals.
const FROZEN_LEASE: Duration = Duration::from_secs(18);
const LEFT_AFTER_FREEZE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Cell {
    pub(crate) kind: Kind,
    pub(crate) way: Way,
    pub(crate) ending: Ending,
}

impl Cell {
    pub(crate) fn key(self) -> String {
        format!("{:?}:{:?}", self.kind, self.way)
    }

    fn keys(self) -> Vec<String> {
        let other = (self.way == Way::SeveralKeys).then(|| "0:".to_owned() + &self.key());
        [self.key()].into_iter().chain(other).collect()
    }

    /// The parent's part of a freeze.
    pub(crate) fn freeze(self, process: &child::Process, admin: &Admin) {
        if matches!(self.ending, Ending::ShortFreeze | Ending::LongFreeze) {
            let _frozen = process.pause();
            let left = ms(admin.pttl(&self.key()).try_into().unwrap());
            thread::sleep(left.saturating_sub(LEFT_AFTER_FREEZE));
            if self.ending == Ending::LongFreeze {
                self.await_free(admin);
            }
        }
    }

    pub(crate) fn run(self, server: SocketAddr) {
        telemetry::install();
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            eprintln!("{self:?} has logged {:#?}", logged(&[]));
            report(panic);
        }));
        let (admin, proxy) = (Admin::connect_tcp(server).unwrap(), Proxy::start(server));
        let operator = blocking::RedisMutex::connect(patient(format!("redis://{server}"))).unwrap();
        let (work, cancel) = (Arc::new(Work::new(self.ending)), CancellationToken::new());
        let holder = thread::spawn({
            let (url, work, cancel) = (proxy.url(), work.clone(), cancel.clone());
            move || self.hold(url, &work, cancel)
        });
        wait("the work begins", || work.lease.get().is_some());
        let check_lease = work.lease.get().unwrap().clone().map(|it| self.watch(it, server));
        assert_eq!(gauge("held"), self.keys().len() as f64);
        child::say("holding");

        match self.ending {
            Ending::Error | Ending::Panic | Ending::LongFreeze => {}
            Ending::CancelInWork => cancel.cancel(),
            Ending::CancelInRelease => {
                proxy.blackhole(Direction::ToServer);
                work.finish.cancel();
                wait("the work finishes", || work.has_finished.load(SeqCst));
                cancel.cancel();
                let limit = if self.defers_cancellation() { ms(500) } else { PATIENCE };
                assert_eq!(within(limit, || holder.is_finished()), !self.defers_cancellation());
                // The delay makes `repeat` wait for its next turn, and so notice the interrupt.
                proxy.delay_all(ms(300));
                proxy.heal();
            }
            Ending::ForcedBeforeRenewal | Ending::ForcedBeforeRelease => {
                assert!(operator.release_by_force(self.key()).unwrap());
            }
            Ending::Outage => {
                proxy.cut();
                self.await_free(&admin);
                assert!(!work.lease.get().unwrap().as_ref().is_some_and(Lease::is_valid));
                wait("the loss is noticed in the outage", || count("lost_total") > 0);
                proxy.heal();
            }
            Ending::ShortFreeze => {
                wait("a renewal", || count("renewed_total") + count("lost_total") > 0);
            }
        }
        if self.signals_loss() {
            wait("the loss is noticed", || count("lost_total") > 0);
        }
        if !self.drops_work() {
            work.finish.cancel();
        }

        wait("the call returns", || holder.is_finished());
        assert_eq!(describe(holder.join()), self.result());
        assert_eq!(work.runs.load(SeqCst), self.runs());
        self.check_server(&admin, &operator);
        self.check_telemetry();
        if let Some(check) = check_lease {
            check();
        }
    }

    fn hold(self, url: String, work: &Work, cancel: CancellationToken) -> Outcome {
        let keys = self.keys();
        let expiry = match self.ending {
            Ending::ShortFreeze => FROZEN_LEASE,
            _ if self.signals_loss() => RENEWED_LEASE,
            _ => LONG_LEASE,
        };
        // These ways must renew whatever the setting says.
        let renew = !matches!(self.way, Way::Flight | Way::Repeat | Way::Lead | Way::RetryingLead);
        let builder = RedisMutex::builder(url).expiry(expiry).renew(renew);
        match self.kind {
            Kind::Async => {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                runtime.block_on(async {
                    tokio::select! {
                        outcome = self.way.hold(builder.connect().await?, &keys, work) => outcome,
                        () = cancel.cancelled() => Ok("cancelled"),
                    }
                })
            }
            Kind::Blocking => {
                let mutex = builder.into_blocking().connect()?;
                let hold = || self.way.hold_blocking(mutex, &keys, work);
                blocking::interruptible(move || cancel.is_cancelled(), hold)
            }
        }
    }

    /// Awaits the signals of `lease` as a spawned task would. Returns the check for after the end.
    fn watch(self, lease: Lease, server: SocketAddr) -> impl FnOnce() {
        let probe = Arc::new(Probe { server, keys: self.keys(), was_locked: OnceLock::new() });
        let (mut ended, token) = (Box::pin(lease.ended()), lease.cancellation_token());
        let ended_token = lease.ended_token();
        assert!(!is_ready(&mut ended, &probe.clone().into()) && !ended_token.is_cancelled());
        move || {
            assert_eq!((lease.is_valid(), lease.remaining()), (false, Duration::ZERO));
            assert_eq!(lease.loss().as_ref().map(reason), self.loss());
            assert_eq!(is_ready(lease.lost(), Waker::noop()), self.signals_loss());
            wait("the token agrees with `lost`", || token.is_cancelled() == self.signals_loss());
            wait("`ended` wakes its task", || probe.was_locked.get().is_some());
            wait("`ended_token` is cancelled", || ended_token.is_cancelled());
            assert!(is_ready(ended, Waker::noop()) && lease.ended_within(Duration::ZERO));
            let was_locked = probe.was_locked.get() == Some(&true);
            assert!(was_locked || self.loss().is_some(), "`ended` came after the release");
        }
    }

    fn await_free(self, admin: &Admin) {
        wait("the keys are free", || !self.keys().iter().any(|key| admin.exists(key)));
    }

    fn check_server(self, admin: &Admin, operator: &blocking::RedisMutex) {
        self.await_free(admin);
        for record in admin.keys_matching(&format!("*{}}}*", self.key())) {
            let may_stay = self.records().iter().any(|it| record.ends_with(it));
            assert!(may_stay && admin.pttl(&record) != -1, "{record} stays");
        }
        if self.way == Way::Once {
            let last = operator.inspect(self.key()).unwrap().last_run.unwrap();
            assert!(self.exit_codes().contains(&last.exit_code), "{last:?}");
        }
    }

    fn check_telemetry(self) {
        let grants = self.keys().len() * self.runs();
        let ends = || ["released_total", "release_failed_total", "lost_total"].map(count);
        wait("each grant has one end", || ends().iter().sum::<usize>() == grants);
        assert_eq!([count("acquired_total"), count("hold_seconds")], [grants; 2]);
        assert_eq!([gauge("held"), gauge("waiting")], [0.0; 2]);

        let losses = count("lost_total");
        assert!(self.losses().contains(&losses), "{losses} losses");
        let lines = logged(&["ERROR", "lost", &self.key(), self.loss().unwrap_or_default()]);
        assert_eq!(lines.len(), losses);
        let retries = usize::from((self.way, self.ending) == (Way::RetryingLead, Ending::Error));
        assert_eq!(logged(&["ERROR", "own error"]).len(), retries);
        assert_eq!(logged(&["ERROR"]).len(), losses + retries);
        if self.ending == Ending::Outage {
            assert!(count("renewal_failed_total") > 0);
            assert!(!logged(&["WARN", "renewal failed"]).is_empty());
            // Give the clean-up of the lost lock the time to get through.
            thread::sleep(ms(2000));
            assert!(count("released_late_total") <= count("release_failed_total"));
        }
    }
}

/// A waker that records whether all keys were still locked when it was first woken.
struct Probe {
    server: SocketAddr,
    keys: Vec<String>,
    was_locked: OnceLock<bool>,
}

impl Wake for Probe {
    fn wake(self: Arc<Self>) {
        self.was_locked.get_or_init(|| {
            // Let a release that was sent too early reach the server.
            thread::sleep(ms(50));
            let admin = Admin::connect_tcp(self.server).unwrap();
            self.keys.iter().all(|key| admin.exists(key))
        });
    }
}

fn is_ready(future: impl Future, waker: &Waker) -> bool {
    pin!(future).poll(&mut Context::from_waker(waker)).is_ready()
}

/// Polls slowly, because a hundred cells may wait at once.
#[track_caller]
pub(crate) fn wait(what: &str, condition: impl Fn() -> bool) {
    let deadline = std::time::Instant::now() + PATIENCE;
    while !condition() {
        assert!(std::time::Instant::now() < deadline, "timed out: {what}");
        thread::sleep(ms(25));
    }
}

fn reason(loss: &Loss) -> &'static str {
    match loss {
        Loss::Expired(_) => "Expired",
        Loss::TakenAway => "TakenAway",
        other => panic!("{other:?}"),
    }
}

fn describe(outcome: thread::Result<Outcome>) -> String {
    match outcome {
        Ok(Ok(value)) => value.into(),
        Ok(Err(error)) => match error.downcast_ref() {
            Some(Error::Lost { loss, .. }) => reason(loss).into(),
            Some(Error::Interrupted) => "interrupted".into(),
            _ => error.to_string(),
        },
        Err(panic) => (*panic.downcast::<&str>().unwrap()).into(),
    }
}

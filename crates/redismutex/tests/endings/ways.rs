//! The ways to hold a lock, each around the same work.

use redismutex::{Lease, Once, RedisMutex, blocking, with_redismutex};
use redismutex_testkit::BEYOND_PATIENCE;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

use crate::Ending;
use crate::cell::wait;

const PERIOD: Duration = Duration::from_secs(1);

pub(crate) type Outcome = Result<&'static str, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Way {
    Guard,
    With,
    Attribute,
    SeveralKeys,
    Reader,
    Permit,
    Flight,
    Once,
    Repeat,
    Lead,
    RetryingLead,
}

impl Way {
    pub(crate) const ALL: [Self; 11] = [
        Self::Guard,
        Self::With,
        Self::Attribute,
        Self::SeveralKeys,
        Self::Reader,
        Self::Permit,
        Self::Flight,
        Self::Once,
        Self::Repeat,
        Self::Lead,
        Self::RetryingLead,
    ];

    pub(crate) async fn hold(self, mutex: RedisMutex, keys: &[String], work: &Work) -> Outcome {
        #[with_redismutex(mutex, key = "{key}", lease = lease)]
        async fn attributed(mutex: &RedisMutex, key: &str, work: &Work) -> Outcome {
            work.run(Some(lease)).await
        }
        let (key, job) = (&keys[0], |lease| work.run(Some(lease)));
        match self {
            Self::Guard => {
                let guard = mutex.acquire(key).await?;
                let value = job(guard.lease()).await?;
                Ok(guard.release().await.map(|()| value)?)
            }
            Self::With => mutex.with(key, async || work.run(None).await).await?,
            Self::Attribute => attributed(&mutex, key, work).await,
            Self::SeveralKeys => mutex.acquire_all(keys).await?.run(job).await?,
            Self::Reader => mutex.shared().acquire(key).await?.run(job).await?,
            Self::Permit => mutex.with_limit(2).acquire(key).await?.try_run(job).await,
            Self::Flight => {
                let compute = async || work.run(None).await;
                text(mutex.try_get_or_compute(key, BEYOND_PATIENCE, compute).await?)
            }
            Self::Once => turn(mutex.once(key, PERIOD).await?).try_run(job).await,
            Self::Repeat => {
                let mut turns = mutex.repeat(key, PERIOD);
                let first = turns.next().await?.try_run(job).await;
                turns.next().await.unwrap().try_run(job).await.unwrap();
                first
            }
            Self::Lead => mutex.lead(key, job).await?,
            Self::RetryingLead => Ok(mutex.lead_with_retry(key, PERIOD, job).await?),
        }
    }

    pub(crate) fn hold_blocking(
        self,
        mutex: blocking::RedisMutex,
        keys: &[String],
        work: &Work,
    ) -> Outcome {
        #[with_redismutex(mutex, key = "{key}", lease = lease)]
        fn attributed(mutex: &blocking::RedisMutex, key: &str, work: &Work) -> Outcome {
            work.block(Some(lease))
        }
        let (key, job) = (&keys[0], |guard: &blocking::Guard| work.block(Some(guard.lease())));
        match self {
            Self::Guard => {
                let guard = mutex.acquire(key)?;
                let value = job(&guard)?;
                Ok(guard.release().map(|()| value)?)
            }
            Self::With => mutex.with(key, job)?,
            Self::Attribute => attributed(&mutex, key, work),
            Self::SeveralKeys => {
                let guard = mutex.acquire_all(keys)?;
                let value = work.block(Some(guard.lease()))?;
                Ok(guard.release().map(|()| value)?)
            }
            Self::Reader => mutex.shared().with(key, job)?,
            Self::Permit => mutex.with_limit(2).try_with(key, job),
            Self::Flight => {
                text(mutex.try_get_or_compute(key, BEYOND_PATIENCE, || work.block(None))?)
            }
            Self::Once => turn(mutex.once(key, PERIOD)?).try_run(job),
            Self::Repeat => {
                let mut turns = mutex.repeat(key, PERIOD);
                let first = turns.next().unwrap()?.try_run(job);
                turns.next().unwrap()?.try_run(job).unwrap();
                first
            }
            Self::Lead => mutex.lead(key, job)?,
            Self::RetryingLead => Ok(mutex.lead_with_retry(key, PERIOD, job)?),
        }
    }
}

fn text(bytes: Vec<u8>) -> Outcome {
    Ok(String::from_utf8(bytes)?.leak())
}

fn turn<T>(once: Once<T>) -> T {
    let Once::Run(turn) = once else { panic!("another host had the turn") };
    turn
}

/// Work whose first run lasts until `finish`. Later runs return at once.
pub(crate) struct Work {
    ending: Ending,
    /// Set when the first run begins; to `None` if the way gives its work no lease.
    pub(crate) lease: OnceLock<Option<Lease>>,
    pub(crate) runs: AtomicUsize,
    pub(crate) finish: CancellationToken,
    pub(crate) has_finished: AtomicBool,
}

impl Work {
    pub(crate) fn new(ending: Ending) -> Self {
        let (lease, runs, finish, has_finished) = Default::default();
        Self { ending, lease, runs, finish, has_finished }
    }

    async fn run(&self, lease: Option<Lease>) -> Outcome {
        if !self.begin(lease) {
            return Ok("second value");
        }
        self.finish.cancelled().await;
        self.end()
    }

    fn block(&self, lease: Option<Lease>) -> Outcome {
        if !self.begin(lease) {
            return Ok("second value");
        }
        wait("the work may finish", || self.finish.is_cancelled());
        self.end()
    }

    /// Returns whether this is the first run.
    fn begin(&self, lease: Option<Lease>) -> bool {
        if let Some(lease) = &lease {
            assert!(lease.is_valid());
            let first = self.lease.get().and_then(Option::as_ref);
            assert!(first.is_none_or(|first| first.fence() < lease.fence()));
        }
        self.runs.fetch_add(1, SeqCst);
        self.lease.set(lease).is_ok()
    }

    fn end(&self) -> Outcome {
        self.has_finished.store(true, SeqCst);
        match self.ending {
            Ending::Error => Err("own error".into()),
            Ending::Panic => std::panic::resume_unwind(Box::new("own panic")),
            _ => Ok("value"),
        }
    }
}

//! Finds out again and again whether a free lock would be granted, without writing anything.

use crate::args::ServerArgs;
use crate::exit::Failure;
use crate::server::{inspection_builder, summaries};
use crate::tools::survey::readiness::{Readiness, without_pending_pauses};
use crate::tools::survey::{Depth, Survey};
use redismutex::Error;
use redismutex::blocking::{Builder, RedisMutex};
use redismutex::unstable::UrlSummary;
use redismutex::unstable::pause::Primary;
use redismutex_core::protocol::Fault;
use std::time::{Duration, Instant};

/// A trial connection costs a login, which may run `--password-command`.
const TRIAL_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct GrantProbe {
    mutex: RedisMutex,
    urls: Vec<UrlSummary>,
    /// Builds the mutex of a trial, which shows whether a new client could connect.
    builder: Builder,
    trial_interval: Duration,
    next_trial: Instant,
}

impl GrantProbe {
    /// Shares the connections of `scanner`. Only the probe notices a replaced server that still
    /// serves reads, and the scan has to leave that too.
    pub(super) fn new(
        args: &ServerArgs,
        scanner: &RedisMutex,
        delay: Duration,
    ) -> Result<Self, Failure> {
        let trial_interval = trial_interval(delay);
        Ok(Self {
            mutex: scanner.clone(),
            urls: summaries(args)?,
            builder: inspection_builder(args)?,
            trial_interval,
            next_trial: Instant::now() + trial_interval,
        })
    }

    pub(super) fn check(&mut self) -> Readiness {
        let mut survey = Survey::take(&self.mutex, &self.urls, Depth::Replication);
        let readiness = without_pending_pauses(survey.clone());
        let now = Instant::now();
        if now < self.next_trial || matches!(readiness, Readiness::No(_)) {
            return readiness;
        }
        self.try_new_connections(&mut survey);
        let readiness = without_pending_pauses(survey);
        // A trial that has failed is repeated with each check.
        if !matches!(readiness, Readiness::No(_)) {
            self.next_trial = now + self.trial_interval;
        }
        readiness
    }

    /// Marks each primary that a new client cannot reach as failed.
    fn try_new_connections(&self, survey: &mut Survey) {
        let Ok(trial) = self.builder.clone().build() else { return };
        for (voter, url) in self.urls.iter().enumerate() {
            let nodes = || survey.nodes.iter().filter(|node| node.voter == voter);
            if nodes().any(|node| node.facts.is_err()) {
                continue;
            }
            if let Some(failure) = connect(&trial, voter).err().map(Failure::from)
                && failure.fault.as_ref().is_some_and(concerns_all_clients)
                && let Some(node) = survey.nodes.iter_mut().find(|node| node.voter == voter)
            {
                let message = format!("a new client cannot connect: {}", failure.message);
                node.address.clone_from(&url.address);
                node.facts = Err(Failure { message, ..failure });
            }
        }
    }
}

/// The time between two trials. A `--delay` below one second shortens it in proportion.
fn trial_interval(delay: Duration) -> Duration {
    TRIAL_INTERVAL.mul_f64(delay.as_secs_f64().min(1.0))
}

fn connect(mutex: &RedisMutex, voter: usize) -> Result<(), Error> {
    Primary::of_voter(mutex, voter, None)?.iter().try_for_each(|it| it.server().connect())
}

/// A login that is refused or cannot be fetched is the exporter's own.
fn concerns_all_clients(fault: &Fault) -> bool {
    fault.is_client_limit() || fault.is_silence()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_delay_does_not_lengthen_the_time_between_trials() {
        for (delay_ms, seconds) in [(500, 15), (1_000, 30), (15_000, 30)] {
            let interval = trial_interval(Duration::from_millis(delay_ms));
            assert_eq!(interval, Duration::from_secs(seconds));
        }
    }
}

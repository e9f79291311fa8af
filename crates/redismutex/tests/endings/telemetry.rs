//! Records the log and the metrics of this process.

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, SharedString, Unit};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use tracing::field::Field;

static LOG: Mutex<Vec<String>> = Mutex::new(Vec::new());
static METRICS: Mutex<BTreeMap<String, Arc<AtomicU64>>> = Mutex::new(BTreeMap::new());

pub(crate) fn install() {
    crate::events::subscribe(|metadata| metadata.target() == "redismutex", log);
    metrics::set_global_recorder(Recorder).unwrap();
}

/// The lines of the log that contain all `words`.
pub(crate) fn logged(words: &[&str]) -> Vec<String> {
    let log = LOG.lock().unwrap();
    log.iter().filter(|line| words.iter().all(|it| line.contains(it))).cloned().collect()
}

/// The value of a counter, or the number of a histogram's samples.
pub(crate) fn count(name: &str) -> usize {
    metric(&format!("redismutex_{name}")).load(SeqCst).try_into().unwrap()
}

pub(crate) fn gauge(name: &str) -> f64 {
    f64::from_bits(metric(&format!("redismutex_{name}")).load(SeqCst))
}

fn metric(name: &str) -> Arc<AtomicU64> {
    METRICS.lock().unwrap().entry(name.into()).or_default().clone()
}

struct Samples(Arc<AtomicU64>);

impl metrics::HistogramFn for Samples {
    fn record(&self, _: f64) {
        self.0.fetch_add(1, SeqCst);
    }
}

struct Recorder;

impl metrics::Recorder for Recorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(metric(key.name()))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(metric(key.name()))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(Arc::new(Samples(metric(key.name()))))
    }
}

fn log(event: &tracing::Event<'_>) {
    let mut line = event.metadata().level().to_string();
    event.record(&mut |name: &Field, value: &dyn Debug| line += &format!(" {name}={value:?}"));
    LOG.lock().unwrap().push(line);
}

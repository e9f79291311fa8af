//! Gauges, histograms and spans for acquisitions in progress and for held locks.
//!
//! Everything here runs on the caller's thread, so a slow recorder or subscriber delays only that
//! caller. Panics are ignored.

use redismutex_core::engine::Env;
use redismutex_core::protocol::{GrantRecord, Key};
use std::pin::Pin;
use std::sync::Arc;

/// Measures one acquisition until dropped, even if the acquisition fails or is cancelled.
pub(crate) struct WaitMetrics {
    #[cfg(feature = "metrics")]
    _timed: numbers::Stopwatch,
    #[cfg(feature = "tracing")]
    span: span::Span,
}

impl WaitMetrics {
    #[cfg_attr(not(feature = "tracing"), allow(unused_variables))]
    pub(crate) fn new(key: &Key, label: &Arc<str>) -> Self {
        Self {
            #[cfg(feature = "metrics")]
            _timed: numbers::Stopwatch::new("redismutex_waiting", "redismutex_wait_seconds", label),
            #[cfg(feature = "tracing")]
            span: span::Span::new(key, label),
        }
    }

    /// Awaits `acquired`. After a long wait, records the current holder in the span.
    #[cfg_attr(not(feature = "tracing"), allow(unused_variables))]
    pub(crate) async fn until<T, A: Future<Output = Option<GrantRecord>>>(
        &self,
        env: &impl Env,
        acquired: Pin<&mut impl Future<Output = T>>,
        ask_for_holder: impl FnOnce() -> A,
    ) -> T {
        #[cfg(feature = "tracing")]
        if self.span.is_recorded() {
            return self.span.until(env, acquired, ask_for_holder).await;
        }
        acquired.await
    }
}

/// Measures one held lock until dropped.
pub(crate) struct HoldMetrics {
    #[cfg(feature = "metrics")]
    _timed: numbers::Stopwatch,
}

impl HoldMetrics {
    #[cfg_attr(not(feature = "metrics"), allow(unused_variables))]
    pub(crate) fn new(label: &Arc<str>) -> Self {
        Self {
            #[cfg(feature = "metrics")]
            _timed: numbers::Stopwatch::new("redismutex_held", "redismutex_hold_seconds", label),
        }
    }
}

#[cfg(feature = "metrics")]
mod numbers {
    use super::super::sinks::{ignore_panic, series_label};
    use crate::sys::clock;
    use redismutex_core::Instant;
    use std::sync::Arc;

    /// Adds one to a gauge while it lives. On drop, records its lifetime in a histogram.
    pub(super) struct Stopwatch {
        gauge: metrics::Gauge,
        histogram: &'static str,
        label: Arc<str>,
        since: Instant,
    }

    impl Stopwatch {
        pub(super) fn new(gauge: &'static str, histogram: &'static str, label: &Arc<str>) -> Self {
            let since = clock::now();
            let label = series_label(label);
            let gauge = ignore_panic(|| {
                let gauge = metrics::gauge!(gauge, "label" => label.clone());
                gauge.increment(1);
                gauge
            });
            Self { gauge: gauge.unwrap_or_else(metrics::Gauge::noop), histogram, label, since }
        }
    }

    impl Drop for Stopwatch {
        fn drop(&mut self) {
            let name = self.histogram;
            let time = self.since.until(clock::now());
            ignore_panic(|| metrics::histogram!(name, "label" => self.label.clone()).record(time));
            ignore_panic(|| self.gauge.decrement(1));
        }
    }
}

#[cfg(feature = "tracing")]
mod span {
    use super::super::sinks::ignore_panic;
    use redismutex_core::engine::Env;
    use redismutex_core::protocol::{GrantRecord, Key};
    use std::future::poll_fn;
    use std::pin::Pin;
    use std::time::Duration;
    use tracing::field::Empty;

    /// After this wait, one extra request fetches the holder for the span.
    const LONG_WAIT: Duration = Duration::from_millis(100);

    /// The span of an acquisition. It is never entered, so the subscriber is called only to create
    /// it, to record the holder and to close it.
    pub(super) struct Span(tracing::Span);

    impl Span {
        pub(super) fn new(key: &Key, label: &str) -> Self {
            let new = || {
                tracing::debug_span!(
                    target: "redismutex", "acquire lock", ?key, ?label, holder = Empty, holder_fence = Empty
                )
            };
            Self(ignore_panic(new).unwrap_or_else(tracing::Span::none))
        }

        pub(super) fn is_recorded(&self) -> bool {
            !self.0.is_disabled()
        }

        pub(super) async fn until<T, A: Future<Output = Option<GrantRecord>>>(
            &self,
            env: &impl Env,
            mut acquired: Pin<&mut impl Future<Output = T>>,
            ask_for_holder: impl FnOnce() -> A,
        ) -> T {
            let name_holder = async {
                env.sleep_until(env.now() + LONG_WAIT).await;
                if let Some(holder) = ask_for_holder().await {
                    ignore_panic(|| {
                        self.0.record("holder", tracing::field::debug(&holder.label));
                        self.0.record("holder_fence", u64::from(holder.fence));
                    });
                }
            };
            // Boxed, to keep the futures of acquisitions without a span small.
            let mut name_holder = Box::pin(name_holder);
            let mut is_named = false;
            poll_fn(|cx| {
                let polled = acquired.as_mut().poll(cx);
                if polled.is_pending() && !is_named {
                    is_named = name_holder.as_mut().poll(cx).is_ready();
                }
                polled
            })
            .await
        }
    }

    impl Drop for Span {
        fn drop(&mut self) {
            ignore_panic(|| drop(std::mem::replace(&mut self.0, tracing::Span::none())));
        }
    }
}

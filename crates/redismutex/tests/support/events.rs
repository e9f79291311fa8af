//! A `tracing` subscriber for tests that look only at events.

use tracing::{Event, Metadata, span};

struct Subscriber<F> {
    is_wanted: fn(&Metadata<'_>) -> bool,
    on_event: F,
}

/// Calls `on_event` for each wanted event of this process, on the thread that emits it.
pub(crate) fn subscribe(
    is_wanted: fn(&Metadata<'_>) -> bool,
    on_event: impl Fn(&Event<'_>) + Send + Sync + 'static,
) {
    tracing::subscriber::set_global_default(Subscriber { is_wanted, on_event }).unwrap();
}

impl<F: Fn(&Event<'_>) + 'static> tracing::Subscriber for Subscriber<F> {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && (self.is_wanted)(metadata)
    }

    fn event(&self, event: &Event<'_>) {
        (self.on_event)(event);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

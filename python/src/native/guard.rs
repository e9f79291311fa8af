//! The Python class of a guard, for the blocking API and for asyncio.

/// Defines the class `$class` with its read-only methods, and `MutexContext::guard` to make one.
macro_rules! guard_class {
    ($class:ident, $guard:ty, { $($own:tt)* }) => {
        /// A held lock. Dropping it releases the lock without waiting for the server.
        #[pyclass(frozen, module = "redismutex._core")]
        pub(crate) struct $class {
            cell: GuardCell,
            ownership: Arc<OwnershipCell>,
            key: redismutex::Key,
            #[pyo3(get)]
            due: Option<$crate::convert::RunPeriod>,
            drop_rule: $crate::dropped::DropRule,
            // Declared last, so the connection is dropped after the guard.
            context: MutexContext,
        }

        impl From<&$guard> for Ownership {
            fn from(guard: &$guard) -> Self {
                Self { value: guard.value().to_owned(), fence: guard.fence(), lease: guard.lease() }
            }
        }

        impl MutexContext {
            fn guard(&self, guard: $guard, due: Option<$crate::convert::RunPeriod>) -> $class {
                $class {
                    ownership: Arc::new(OwnershipCell::new(Ownership::from(&guard))),
                    key: guard.key().clone(),
                    due,
                    drop_rule: Default::default(),
                    cell: GuardCell::new(guard),
                    context: self.clone(),
                }
            }
        }

        impl $class {
            fn lease(&self) -> &redismutex::Lease {
                &self.ownership.current().lease
            }

            /// Call this at the start of a drop, while the lease is still valid.
            fn drop_action(&self) -> $crate::dropped::DropAction {
                let is_held = || self.context.owner.is_in_this_process() && self.is_valid();
                self.drop_rule.apply(&self.key, is_held)
            }

            /// Call this before using `cell`: in a forked child, a thread of the parent may have
            /// left its mutex locked, and after a failed downgrade it is empty.
            fn check_ownership(&self, py: Python<'_>) -> PyResult<()> {
                match self.context.owner.is_in_this_process() && !self.ownership.is_abandoned() {
                    true => Ok(()),
                    false => Err($crate::errors::not_held(py, &self.key)),
                }
            }
        }

        #[pymethods]
        impl $class {
            $($own)*

            #[getter]
            fn value(&self) -> &str {
                &self.ownership.current().value
            }

            #[getter]
            fn fence(&self) -> Option<u64> {
                self.ownership.current().fence.map(u64::from)
            }

            fn remaining(&self) -> f64 {
                self.lease().remaining().as_secs_f64()
            }

            fn valid_for(&self) -> f64 {
                self.lease().valid_for().as_secs_f64()
            }

            fn observe(&self, events: &$crate::events::EventQueue, lease: u64) {
                self.lease().observe(events.observer(lease));
            }

            fn keep_for(&self, min_hold: $crate::convert::Seconds) {
                self.lease().keep_for(min_hold.0);
            }

            fn begin_release(&self) -> Option<$crate::client::write::EarlyRelease> {
                self.lease().begin_release().map($crate::client::write::EarlyRelease)
            }

            fn set_logs_drop(&self, logs: bool) {
                self.drop_rule.set_logs(logs);
            }

            fn set_expires_at_drop(&self, expires: bool) {
                self.drop_rule.set_expires(expires);
            }

            fn set_in_block(&self, is_in_block: bool) {
                self.lease().set_in_block(is_in_block);
            }

            fn dismiss_stand_in(&self) {
                self.lease().dismiss_stand_in();
            }

            fn renew_for(&self, py: Python<'_>, time: $crate::convert::Seconds) {
                if self.context.owner.is_in_this_process() {
                    self.change(py, move |guard| guard.renew_for(time.0));
                }
            }

            /// Makes this the guard of a timed `Lock`, which a drop does not release.
            fn set_timed(&self, py: Python<'_>, in_block: bool) {
                use redismutex_core::engine::HoldMode::{Bare, InBlock};
                if self.context.owner.is_in_this_process() {
                    let mode = if in_block { InBlock } else { Bare };
                    self.change(py, move |guard| guard.set_mode(mode));
                }
            }

            fn set_renewal(&self, py: Python<'_>, renews: bool) {
                if self.context.owner.is_in_this_process() {
                    self.change(py, move |guard| guard.set_renewal(renews));
                }
            }

            fn shares_server_with(&self, other: $crate::convert::KeyBytes) -> bool {
                let mutex = self.context.owner.mutex();
                mutex.is_some_and(|mutex| mutex.is_same_server(self.key.as_bytes(), &other.0))
            }

            fn is_valid(&self) -> bool {
                self.lease().is_valid()
            }

            fn is_lost(&self) -> bool {
                self.ownership.is_abandoned() || self.lease().is_lost()
            }

            /// Why the lock is lost, for a message.
            fn loss(&self) -> Option<String> {
                if !self.context.owner.is_in_this_process() {
                    return Some($crate::errors::LOSS_BY_FORK.to_owned());
                }
                let loss = self.lease().describe_loss();
                let is_abandoned = self.ownership.is_abandoned();
                loss.or_else(|| is_abandoned.then(|| "its downgrade did not finish".to_owned()))
            }
        }
    };
}
pub(super) use guard_class;

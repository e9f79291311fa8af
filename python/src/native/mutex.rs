//! The methods that the blocking mutex and the asyncio mutex share.

/// Writes the Python methods of `$class`, which has the fields `mutex` and `context`.
///
/// `$run!(py, context, call, convert)` runs one call of the library and converts its result: at
/// once in the blocking API, as an `Operation` in asyncio.
macro_rules! mutex_methods {
    ($class:ident, $mutex:ty, $run:ident, { $($own:tt)* }) => {
        const _: () = {
            use pyo3::IntoPyObjectExt as _;
            use redismutex::Once;
            use redismutex_core::engine::Flight;
            use $crate::client::flight::ComputedResult;
            use std::collections::HashMap;
            use $crate::convert::{self, KeyBytes, ScheduleArgs};
            use $crate::settings::Settings;

            impl $class {
                /// A clone of the mutex that acquires with the owner token `token`, or with a
                /// random one. Fails in a forked child.
                fn handle(&self, py: Python<'_>, token: Option<String>) -> PyResult<$mutex> {
                    if !self.context.owner.is_in_this_process() {
                        return Err($crate::errors::forked(py));
                    }
                    Ok(match token {
                        Some(token) => self.mutex.clone().with_value(token),
                        None => self.mutex.clone(),
                    })
                }
            }

            #[pymethods]
            impl $class {
                $($own)*

                /// A mutex with these settings on the same connection.
                fn configured(&self, py: Python<'_>, settings: Settings) -> PyResult<Self> {
                    let Settings { values, expiry } = settings;
                    let mutex = self.handle(py, None)?.with_settings(values).with_expiry(expiry);
                    Ok(Self { mutex, context: self.context.clone() })
                }

                #[pyo3(signature = (key, token=None, waits=true))]
                fn acquire(
                    &self,
                    py: Python<'_>,
                    key: KeyBytes,
                    token: Option<String>,
                    waits: bool,
                ) -> PyResult<Py<PyAny>> {
                    let (mut mutex, context) = (self.handle(py, token)?, self.context.clone());
                    if !waits {
                        mutex = mutex.with_block_time(std::time::Duration::ZERO);
                    }
                    $run!(py, self.context, mutex.acquire(&key.0), move |py, guard| {
                        context.guard(guard, None).into_py_any(py)
                    })
                }

                #[pyo3(signature = (key, token=None))]
                fn try_acquire(
                    &self,
                    py: Python<'_>,
                    key: KeyBytes,
                    token: Option<String>,
                ) -> PyResult<Py<PyAny>> {
                    let (mutex, context) = (self.handle(py, token)?, self.context.clone());
                    $run!(py, self.context, mutex.try_acquire(&key.0), move |py, guard| {
                        guard.map(|guard| context.guard(guard, None)).into_py_any(py)
                    })
                }

                /// Acquires all `keys` or none, and returns their guards in the order of `keys`.
                #[pyo3(signature = (keys, token))]
                fn acquire_all(
                    &self,
                    py: Python<'_>,
                    keys: Vec<KeyBytes>,
                    token: Option<String>,
                ) -> PyResult<Py<PyAny>> {
                    let (mutex, context) = (self.handle(py, token)?, self.context.clone());
                    let keys: Vec<_> = keys.into_iter().map(|key| key.0).collect();
                    let order: HashMap<_, _> = keys.iter().cloned().zip(0_usize..).collect();
                    $run!(py, self.context, mutex.acquire_all(keys), move |py, all| {
                        let mut guards = all.into_guards();
                        guards.sort_by_key(|guard| order.get(guard.key().as_bytes()));
                        let guards = guards.into_iter().map(|guard| context.guard(guard, None));
                        guards.collect::<Vec<_>>().into_py_any(py)
                    })
                }

                /// Takes over the lock whose owner token is `token`.
                fn adopt(
                    &self,
                    py: Python<'_>,
                    key: KeyBytes,
                    token: String,
                ) -> PyResult<Py<PyAny>> {
                    let (mutex, context) = (self.handle(py, None)?, self.context.clone());
                    $run!(py, self.context, mutex.adopt(&key.0, &token), move |py, guard| {
                        context.guard(guard, None).into_py_any(py)
                    })
                }

                /// Returns the guard for this period's run, or the last run and the next due time.
                fn once(
                    &self,
                    py: Python<'_>,
                    key: KeyBytes,
                    when: ScheduleArgs,
                    retries: u32,
                ) -> PyResult<Py<PyAny>> {
                    let (mutex, context) = (self.handle(py, None)?, self.context.clone());
                    let schedule = when.schedule(py)?.retries(retries);
                    $run!(py, self.context, mutex.once(&key.0, schedule), move |py, once| {
                        match once {
                            Once::Run(turn) => {
                                let due = Some(convert::unix_seconds(turn.due()));
                                context.guard(turn.into_guard(), due).into_py_any(py)
                            }
                            Once::Done { last, next, .. } => {
                                let next = convert::unix_seconds(next);
                                (convert::last_run_parts(last), next).into_py_any(py)
                            }
                        }
                    })
                }

                /// Returns the stored result in a tuple, or the guard under which to compute it.
                fn join_flight(&self, py: Python<'_>, key: KeyBytes) -> PyResult<Py<PyAny>> {
                    let (mutex, context) = (self.handle(py, None)?, self.context.clone());
                    $run!(py, self.context, mutex.join_flight(&key.0), move |py, flight| {
                        match flight {
                            Flight::Ready(result) => (&*result,).into_py_any(py),
                            Flight::Compute(guard) => context.guard(guard, None).into_py_any(py),
                        }
                    })
                }

                fn store_result(
                    &self,
                    py: Python<'_>,
                    key: KeyBytes,
                    computed: ComputedResult,
                ) -> PyResult<Py<PyAny>> {
                    let (mutex, store) = (self.handle(py, None)?, computed.store(py, &key)?);
                    $run!(py, self.context, mutex.store_result(store), |py, ()| Ok(py.None()))
                }

                fn holder(&self, py: Python<'_>, key: KeyBytes) -> PyResult<Py<PyAny>> {
                    let mutex = self.handle(py, None)?;
                    $run!(py, self.context, mutex.inspect(&key.0), |py, inspection| {
                        convert::holder_parts(inspection).into_py_any(py)
                    })
                }

                fn release_by_force(&self, py: Python<'_>, key: KeyBytes) -> PyResult<Py<PyAny>> {
                    let mutex = self.handle(py, None)?;
                    $run!(py, self.context, mutex.release_by_force(&key.0), |py, was_held| {
                        was_held.into_py_any(py)
                    })
                }
            }
        };
    };
}
pub(super) use mutex_methods;

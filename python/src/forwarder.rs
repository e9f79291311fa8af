//! The descriptor behind each method of a lock that `patch_redis_py` has switched.

use crate::callback::call;
use pyo3::prelude::*;
use pyo3::types::PyString;

/// Gives our method while neither redis-py's class nor ours has been assigned another. Otherwise
/// `find(lock, owner)` decides. A free lock comes here 13 times, which is slow in Python.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Forwarder {
    name: Py<PyString>,
    /// The live `__dict__` of redis-py's class.
    their_members: Py<PyAny>,
    their_method: Py<PyAny>,
    our_class: Py<PyAny>,
    our_method: Py<PyAny>,
    /// `types.MethodType`, which the stable ABI does not have.
    method_type: Py<PyAny>,
    find: Py<PyAny>,
}

#[pymethods]
impl Forwarder {
    #[new]
    fn new(
        name: Bound<'_, PyString>,
        their_members: Bound<'_, PyAny>,
        our_class: Bound<'_, PyAny>,
        find: Py<PyAny>,
    ) -> PyResult<Self> {
        Ok(Self {
            their_method: their_members.get_item(&name)?.unbind(),
            our_method: our_class.getattr(&name)?.unbind(),
            method_type: name.py().import("types")?.getattr("MethodType")?.unbind(),
            name: name.unbind(),
            their_members: their_members.unbind(),
            our_class: our_class.unbind(),
            find,
        })
    }

    fn __get__<'py>(
        &self,
        py: Python<'py>,
        lock: Option<Bound<'py, PyAny>>,
        owner: Option<Bound<'py, PyAny>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        if !self.is_unreplaced(py) {
            return call(self.find.bind(py), (lock, owner));
        }
        match lock {
            Some(lock) => call(self.method_type.bind(py), (&self.our_method, lock)),
            None => Ok(self.our_method.bind(py).clone()),
        }
    }
}

impl Forwarder {
    fn is_unreplaced(&self, py: Python<'_>) -> bool {
        let theirs = self.their_members.bind(py).get_item(&self.name);
        let ours = self.our_class.bind(py).getattr(&self.name);
        theirs.is_ok_and(|it| it.is(&self.their_method))
            && ours.is_ok_and(|it| it.is(&self.our_method))
    }
}

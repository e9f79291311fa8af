//! Tells in one call whether a program has assigned or mocked any of a set of names. Each lock asks
//! that for some sixty names, which is slow in Python.

use crate::callback::{attribute, call_method};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyString, PyTuple, PyType, PyWeakrefReference};

/// What some names of each subject referred to at one moment.
///
/// A subject is a class, whose attributes count, or a mapping, whose items count. The witness does
/// not keep the subjects, so they are passed again to [`Self::holds`].
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Witness {
    subjects: Vec<Vec<(Py<PyString>, Seen)>>,
}

#[pymethods]
impl Witness {
    #[new]
    fn new(subjects: Bound<'_, PyTuple>, names: Vec<Vec<Bound<'_, PyString>>>) -> PyResult<Self> {
        let see_all = |(subject, names): (Bound<'_, PyAny>, Vec<Bound<'_, PyString>>)| {
            let see = |name: Bound<'_, PyString>| {
                let seen = Seen::of(&subject, &name)?;
                Ok((name.unbind(), seen))
            };
            names.into_iter().map(see).collect::<PyResult<_>>()
        };
        Ok(Self { subjects: subjects.iter().zip(names).map(see_all).collect::<PyResult<_>>()? })
    }

    /// Whether each name of `subjects` is as it was. Raises if an attribute is gone.
    fn holds(&self, subjects: &Bound<'_, PyTuple>) -> PyResult<bool> {
        if subjects.len() != self.subjects.len() {
            return Ok(false);
        }
        for (subject, names) in subjects.iter_borrowed().zip(&self.subjects) {
            for (name, seen) in names {
                if !seen.is_in(&subject, name.bind(subjects.py()))? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

enum Seen {
    Attribute(Py<PyAny>),
    NoItem,
    Item(Py<PyAny>),
    /// An item that takes a weak reference. It may refer to the pool by which the witness is kept.
    WeakItem(Py<PyWeakrefReference>),
}

impl Seen {
    fn of(subject: &Bound<'_, PyAny>, name: &Bound<'_, PyString>) -> PyResult<Self> {
        if subject.is_instance_of::<PyType>() {
            return Ok(Self::Attribute(attribute(subject, name)?.unbind()));
        }
        if !subject.contains(name)? {
            return Ok(Self::NoItem);
        }
        let value = subject.get_item(name)?;
        Ok(match PyWeakrefReference::new(&value) {
            Ok(reference) => Self::WeakItem(reference.unbind()),
            Err(_) => Self::Item(value.unbind()),
        })
    }

    fn is_in(&self, subject: &Bound<'_, PyAny>, name: &Bound<'_, PyString>) -> PyResult<bool> {
        let py = subject.py();
        let is_item = |seen: &Bound<'_, PyAny>| subject.get_item(name).is_ok_and(|it| it.is(seen));
        Ok(match self {
            Self::Attribute(seen) => is_same_method(&attribute(subject, name)?, seen.bind(py))?,
            Self::NoItem => !subject.contains(name)?,
            Self::Item(seen) => is_item(seen.bind(py)),
            Self::WeakItem(seen) => seen.bind(py).upgrade().is_some_and(|it| is_item(&it)),
        })
    }
}

/// A descriptor, such as a tracer's wrapper, may give a new object at each look. The types count
/// too, because a wrapper may compare equal to the wrapped function.
fn is_same_method(found: &Bound<'_, PyAny>, seen: &Bound<'_, PyAny>) -> PyResult<bool> {
    if found.is(seen) {
        return Ok(true);
    }
    if !found.get_type().is(seen.get_type()) {
        return Ok(false);
    }
    let operator = found.py().import(intern!(found.py(), "operator"))?;
    call_method(&operator, "eq", (found, seen))?.is_truthy()
}

/// Whether a class that comes before `base` in the method resolution order of `kind` has one of
/// `names` in its own namespace.
#[pyfunction]
pub(crate) fn is_defined_before(
    kind: &Bound<'_, PyType>,
    base: &Bound<'_, PyType>,
    names: &Bound<'_, PyTuple>,
) -> PyResult<bool> {
    let py = kind.py();
    let order = attribute(kind.as_any(), intern!(py, "__mro__"))?.cast_into::<PyTuple>()?;
    for owner in order.iter_borrowed().take_while(|owner| !owner.is(base)) {
        let members = attribute(&owner, intern!(py, "__dict__"))?;
        for name in names.iter_borrowed() {
            if members.contains(name)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

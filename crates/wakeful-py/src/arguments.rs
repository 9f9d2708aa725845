//! Reads Python's arguments. All of it happens before the engine is locked, because it can run Python code.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use pyo3::exceptions::{PyOverflowError, PyRuntimeWarning, PyTypeError};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList, PyMemoryView, PyString, PyTuple};
use smallvec::SmallVec;
use wakeful as w;

use crate::buffers::Borrowed;
use crate::errors;

/// A year. Longer times are mistakes, and could overflow a clock.
const SECONDS_MAX: f64 = 365.0 * 86_400.0;

/// A record of this size fits every window and socket at once.
pub(crate) const SMALL_BYTES_MAX: usize = 4096;

pub(crate) fn seconds(name: &str, seconds: f64) -> PyResult<Duration> {
    if (0.0..=SECONDS_MAX).contains(&seconds) {
        Ok(Duration::from_secs_f64(seconds))
    } else {
        Err(errors::argument(name, format_args!("{seconds:?} is no time of 0 to {SECONDS_MAX} seconds")))
    }
}

pub(crate) fn time_out(timeout: Option<f64>) -> PyResult<Option<Duration>> {
    timeout.map(|timeout| seconds("timeout", timeout)).transpose()
}

pub(crate) fn request_time(timeout: Option<Duration>) -> PyResult<Duration> {
    timeout.ok_or_else(|| errors::argument("timeout", "a request needs one"))
}

pub(crate) fn parse<T: FromStr<Err: Display>>(name: &str, text: &str) -> PyResult<T> {
    text.parse().map_err(|error| errors::argument(name, format_args!("{text:?}: {error}")))
}

/// Looks a word up in a table.
pub(crate) fn choose<T: Copy>(name: &str, word: &str, table: &[(&str, T)]) -> PyResult<T> {
    table.iter().find(|(known, _)| *known == word).map(|(_, value)| *value).ok_or_else(|| {
        let known: Vec<_> = table.iter().map(|(known, _)| *known).collect();
        errors::argument(name, format_args!("{word:?} is none of {}", known.join(", ")))
    })
}

/// Reads a bytes-like object. All but `bytes` are copied.
#[inline]
pub(crate) fn bytes<'py>(value: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
    if let Ok(bytes) = value.cast_exact::<PyBytes>() {
        return Ok(bytes.clone());
    }
    if value.is_instance_of::<PyString>() {
        return Err(PyTypeError::new_err("a bytes-like object is required, not 'str': encode it"));
    }
    if value.is_instance_of::<PyList>() || value.is_instance_of::<PyTuple>() {
        return Err(PyTypeError::new_err(
            "a bytes-like object is required, not a sequence: pass several as `*parts`",
        ));
    }
    Ok(PyMemoryView::from(value)?.call_method0(intern!(value.py(), "tobytes"))?.cast_into()?)
}

/// Reads a topic, a filter or a key. These are names, so text is accepted as UTF-8.
#[inline]
pub(crate) fn text_or_bytes<'py>(value: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
    value.cast::<PyString>().map_or_else(|_| bytes(value), PyStringMethods::encode_utf8)
}

/// Reads the topic of a record to publish. An image or a matrix in that place is a payload whose topic was forgotten.
#[inline]
pub(crate) fn topic<'py>(value: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
    let topic = text_or_bytes(value)?;
    if topic.is(value) || value.is_instance_of::<PyString>() {
        return Ok(topic);
    }
    let py = value.py();
    if PyMemoryView::from(value)?.getattr(intern!(py, "ndim"))?.extract::<usize>()? > 1 {
        let text = c"the topic is a multidimensional buffer; pass a topic before the payload: publish(channel, topic, frame)";
        PyErr::warn(py, &py.get_type::<PyRuntimeWarning>(), text, 1)?;
    }
    Ok(topic)
}

/// An argument that [`text_or_bytes`] reads.
#[derive(Default)]
pub(crate) struct TextOrBytes(pub(crate) Box<[u8]>);

enum Part<'py> {
    Bytes(Bound<'py, PyBytes>),
    Borrowed(Borrowed),
}

impl Part<'_> {
    #[inline]
    fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) => bytes.as_bytes(),
            Self::Borrowed(buffer) => buffer.as_bytes(),
        }
    }
}

/// The payloads of a call, which are borrowed until it returns.
pub(crate) struct Parts<'py>(SmallVec<Part<'py>, 4>);

impl<'py> Parts<'py> {
    #[inline]
    pub(crate) fn read(parts: &Bound<'py, PyTuple>) -> PyResult<Self> {
        let mut read = SmallVec::new();
        for part in parts.iter_borrowed() {
            let borrowed = if part.is_exact_instance_of::<PyBytes>() { None } else { Borrowed::of(&part) };
            read.push(match borrowed {
                Some(buffer) => Part::Borrowed(buffer),
                None => Part::Bytes(bytes(&part)?),
            });
        }
        Ok(Self(read))
    }

    #[inline]
    pub(crate) fn is_large(&self) -> bool {
        self.0.iter().map(|part| part.as_bytes().len()).fold(0, usize::saturating_add) > SMALL_BYTES_MAX
    }

    #[inline]
    pub(crate) fn slices(&self) -> SmallVec<&[u8], 4> {
        self.0.iter().map(Part::as_bytes).collect()
    }
}

/// What a keyword argument can be.
pub(crate) trait Argument: Sized {
    fn read(name: &str, value: &Bound<'_, PyAny>) -> PyResult<Self>;
}

macro_rules! arguments {
    ($($($kind:ty),+ => |$name:pat_param, $value:ident| $read:expr;)*) => {$($(
        impl Argument for $kind {
            fn read($name: &str, $value: &Bound<'_, PyAny>) -> PyResult<Self> {
                $read
            }
        }
    )+)*};
}

arguments! {
    bool, u8, u16, u32, u64, usize, String => |_, value| value.extract();
    Duration => |name, value| seconds(name, value.extract()?);
    Box<[u8]> => |_, value| Ok(bytes(value)?.as_bytes().into());
    TextOrBytes => |_, value| Ok(Self(text_or_bytes(value)?.as_bytes().into()));
    w::ChannelName, w::BindEndpoint, w::Endpoint, wakeful_dns::Name, std::net::IpAddr => |name, value| parse(name, value.extract()?);
    w::Weight => |name, value| Self::new(value.extract()?).map_err(|error| errors::argument(name, error));
    w::Rid => |name, value| Self::new(text_or_bytes(value)?.as_bytes()).map_err(|error| errors::argument(name, error));
    w::Transport => |name, value| {
        choose(name, value.extract()?, &[("direct", Self::Direct), ("libzmq", Self::Libzmq)])
    };
    w::Balancing => |name, value| {
        choose(name, value.extract()?, &[("roundRobin", Self::RoundRobin), ("fewestPending", Self::FewestPending)])
    };
    w::Secret => |name, value| {
        let secret = |text: &str| Self::new(text).map_err(|error| errors::argument(name, error));
        match &Vec::<String>::read(name, value)?[..] {
            [own] => secret(own),
            [own, other] => Ok(secret(own)?.also_accepting(&secret(other)?)),
            _ => Err(errors::argument(name, "give one secret, or two during a rotation")),
        }
    };
}

/// One value stands for a list of one.
impl<T: Argument> Argument for Vec<T> {
    fn read(name: &str, value: &Bound<'_, PyAny>) -> PyResult<Self> {
        if value.is_instance_of::<PyString>() || PyMemoryView::from(value).is_ok() {
            return Ok(vec![T::read(name, value)?]);
        }
        value.try_iter()?.map(|each| T::read(name, &each?)).collect()
    }
}

impl<T: Argument, U: Argument> Argument for (T, U) {
    fn read(name: &str, value: &Bound<'_, PyAny>) -> PyResult<Self> {
        let (first, second): (Bound<'_, PyAny>, Bound<'_, PyAny>) = value.extract()?;
        Ok((T::read(name, &first)?, U::read(name, &second)?))
    }
}

impl<T: Argument> Argument for w::Lanes<T> {
    fn read(name: &str, value: &Bound<'_, PyAny>) -> PyResult<Self> {
        let Ok([application, completion]) = <[T; 2]>::try_from(Vec::read(name, value)?) else {
            return Err(errors::argument(name, "a mesh node has two endpoints"));
        };
        Ok(Self { application, completion })
    }
}

/// Reads an argument, and names it in any error.
pub(crate) fn read<T: Argument>(name: &str, value: &Bound<'_, PyAny>) -> PyResult<T> {
    let py = value.py();
    T::read(name, value).map_err(|error| {
        if error.is_instance_of::<PyOverflowError>(py) {
            errors::argument(name, format_args!("{value} is out of range"))
        } else if error.is_instance_of::<PyTypeError>(py) {
            PyTypeError::new_err(format!("{name}: {}", error.value(py)))
        } else {
            error
        }
    })
}

/// Keyword arguments. `None` leaves the default.
pub(crate) struct Options<'py>(Option<Bound<'py, PyDict>>);

impl<'py> Options<'py> {
    pub(crate) fn new(given: Option<&Bound<'py, PyDict>>) -> PyResult<Self> {
        Ok(Self(given.map(PyDictMethods::copy).transpose()?))
    }

    pub(crate) fn take<T: Argument>(&self, name: &str) -> PyResult<Option<T>> {
        let Some(given) = &self.0 else { return Ok(None) };
        let Some(value) = given.get_item(name)? else { return Ok(None) };
        given.del_item(name)?;
        (!value.is_none()).then(|| read(name, &value)).transpose()
    }

    /// Refuses what nobody has taken.
    pub(crate) fn finish(self) -> PyResult<()> {
        match self.0.and_then(|given| given.iter().next()) {
            Some((name, _)) => Err(PyTypeError::new_err(format!("unexpected keyword argument '{name}'"))),
            None => Ok(()),
        }
    }
}

/// Passes keyword arguments to the methods of a builder that have the same names. Those after `;` take no value.
macro_rules! apply {
    ($options:ident, $builder:ident: $($setting:ident),* $(; $($flag:ident),*)?) => {
        $(if let Some(value) = $options.take(stringify!($setting))? {
            $builder = $builder.$setting(value);
        })*
        $($(if $options.take(stringify!($flag))? == Some(true) {
            $builder = $builder.$flag();
        })*)?
    };
}
pub(crate) use apply;

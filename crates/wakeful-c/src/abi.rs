//! The memory of the caller: texts, bytes, arrays, and structs that can grow.

use std::ffi::{CStr, c_char, c_void};
use std::fmt::Display;
use std::mem::{self, MaybeUninit};
use std::str::FromStr;
use std::time::Duration;
use std::{ptr, slice};

use smallvec::SmallVec;
use wakeful::{Deadline, Rid, SendError};

use crate::status::{Result, invalid, null};

/// A time without an end.
pub const WAKEFUL_FOREVER: u64 = 0xffff_ffff_ffff_ffff;

const STRUCT_BYTES_MAX: usize = 4096;
const LIST_MAX: usize = 256;

/// Has room on the stack for the most parts of a record, or the most metadata of a packet.
pub(crate) type List<T> = SmallVec<T, LIST_MAX>;

/// UTF-8 that ends with a NUL.
#[repr(transparent)]
#[derive(Clone, Copy)]
pub struct wakeful_text(*const c_char);

/// Borrowed bytes, without a NUL at the end. `data` may be null if `length` is 0.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct wakeful_bytes {
    data: *const c_void,
    length: usize,
}

impl wakeful_text {
    /// Lends a text to the host. It must stay in place until its callback returns.
    pub(crate) fn lend(text: &CStr) -> Self {
        Self(text.as_ptr())
    }

    pub(crate) fn is_given(self) -> bool {
        !self.0.is_null()
    }

    pub(crate) fn read(&self, what: &str) -> Result<&str> {
        if !self.is_given() {
            return Err(null(what));
        }
        // SAFETY: Only the caller makes a text, and it is valid for the call.
        unsafe { CStr::from_ptr(self.0) }.to_str().map_err(|error| invalid(what, error))
    }

    pub(crate) fn parse<T: FromStr<Err: Display>>(self, what: &str) -> Result<T> {
        self.read(what)?.parse().map_err(|error| invalid(what, error))
    }

    pub(crate) fn optional<T: FromStr<Err: Display>>(self, what: &str) -> Result<Option<T>> {
        self.is_given().then(|| self.parse(what)).transpose()
    }
}

impl wakeful_bytes {
    pub(crate) const NONE: Self = Self { data: ptr::null(), length: 0 };

    /// Lends bytes to the host. They must stay in place until its callback returns.
    pub(crate) fn lend(bytes: &(impl AsRef<[u8]> + ?Sized)) -> Self {
        Self { data: bytes.as_ref().as_ptr().cast(), length: bytes.as_ref().len() }
    }

    pub(crate) fn lend_if(bytes: Option<&(impl AsRef<[u8]> + ?Sized)>) -> Self {
        bytes.map_or(Self::NONE, Self::lend)
    }

    pub(crate) fn is_given(self) -> bool {
        self.length != 0
    }

    /// Returns whether the caller has left both fields at zero.
    pub(crate) fn is_null(self) -> bool {
        self.data.is_null() && self.length == 0
    }

    #[inline(always)]
    pub(crate) fn read(&self, what: &str) -> Result<&[u8]> {
        // SAFETY: Only bytes that the caller has passed are read, and they are valid for the call.
        unsafe { array(self.data.cast(), self.length, what) }
    }

    /// Returns bytes that are plainly valid, without the cost of explaining others.
    #[inline(always)]
    pub(crate) fn get(&self) -> Option<&[u8]> {
        (!self.data.is_null() && isize::try_from(self.length).is_ok()).then(|| self.read("").ok())?
    }

    pub(crate) fn text(&self, what: &str) -> Result<&str> {
        std::str::from_utf8(self.read(what)?).map_err(|error| invalid(what, error))
    }

    pub(crate) fn rid(self) -> Result<Rid> {
        Rid::new(self.read("rid")?).map_err(|error| invalid("rid", error))
    }
}

#[inline(always)]
pub(crate) fn need<T>(pointer: Option<T>, what: &str) -> Result<T> {
    pointer.ok_or_else(|| null(what))
}

/// Writes a result that the caller may not want.
pub(crate) fn offer<T>(place: Option<&mut MaybeUninit<T>>, value: T) {
    if let Some(place) = place {
        place.write(value);
    }
}

pub(crate) fn time_limit(nanos: u64) -> Option<Duration> {
    (nanos != WAKEFUL_FOREVER).then(|| Duration::from_nanos(nanos))
}

pub(crate) fn deadline(nanos: u64) -> Deadline {
    time_limit(nanos).map_or(Deadline::Never, Deadline::After)
}

pub(crate) fn nanos(time: Duration) -> u64 {
    time.as_nanos().try_into().unwrap_or(WAKEFUL_FOREVER)
}

/// Returns the value that a table has for the number of a C enum.
pub(crate) fn lookup<T: Copy>(table: &[(u32, T)], number: u32, what: &str) -> Result<T> {
    let found = table.iter().find(|(known, _)| *known == number);
    found.map(|(_, value)| *value).ok_or_else(|| invalid(what, format_args!("{number} is not allowed here")))
}

/// # Safety
///
/// `first` is null, or points to `count` elements that live for `'a`.
#[inline(always)]
pub(crate) unsafe fn array<'a, T>(first: *const T, count: usize, what: &str) -> Result<&'a [T]> {
    if first.is_null() {
        return if count == 0 { Ok(&[]) } else { Err(null(what)) };
    }
    if count > isize::MAX.unsigned_abs() / size_of::<T>() {
        return Err(invalid(what, "the length is negative or too large"));
    }
    // SAFETY: The caller's promise.
    Ok(unsafe { slice::from_raw_parts(first, count) })
}

/// Calls `then` with the parts as Rust's slices, whose layout C cannot rely on.
#[inline(always)]
pub(crate) fn with_slices(parts: &[wakeful_bytes], then: impl FnOnce(&[&[u8]]) -> Result) -> Result {
    // Apart, so that a record of one part does not pay for the large frame.
    #[inline(never)]
    fn many(parts: &[wakeful_bytes], then: impl FnOnce(&[&[u8]]) -> Result) -> Result {
        if parts.len() > LIST_MAX {
            return Err(SendError::TooManyParts { parts: parts.len() }.into());
        }
        let mut slices = List::new();
        for part in parts {
            slices.push(part.read("a part")?);
        }
        then(&slices)
    }
    if let [part] = parts { then(&[part.read("a part")?]) } else { many(parts, then) }
}

/// A struct of which the caller may have a shorter or a longer version.
///
/// # Safety
///
/// It is `repr(C)`, begins with `size: u32`, has no padding, and is valid with any bits.
pub(crate) unsafe trait Growing: Sized {
    const SIZE: u32 = size_of::<Self>() as u32;

    fn zeroed() -> Self {
        // SAFETY: Any bits are valid.
        unsafe { mem::zeroed() }
    }
}

/// Returns the size that the caller has stated. A multiple of the alignment cuts no pointer in two.
///
/// # Safety
///
/// `given` is null, or has as many bytes as it states. The same holds for the functions below.
unsafe fn stated_size<T: Growing>(given: *const T, what: &str) -> Result<usize> {
    // SAFETY: Every version begins with its size.
    let size = *need(unsafe { given.cast::<u32>().as_ref() }, what)? as usize;
    if size == 0 || size > STRUCT_BYTES_MAX || !size.is_multiple_of(align_of::<T>()) {
        return Err(invalid(what, format_args!("size is {size}; set it to the size of the struct")));
    }
    Ok(size)
}

/// Copies a struct of the caller. Fields that it lacks are zero, and fields unknown here must be zero.
pub(crate) unsafe fn read<T: Growing>(given: *const T, what: &str) -> Result<T> {
    // SAFETY: The caller's promise.
    let bytes = unsafe { slice::from_raw_parts(given.cast::<u8>(), stated_size(given, what)?) };
    let (known, unknown) = bytes.split_at(bytes.len().min(size_of::<T>()));
    if unknown.iter().any(|byte| *byte != 0) {
        return Err(invalid(what, "a field is set that this version of the library does not know"));
    }
    let mut value = T::zeroed();
    // SAFETY: The bytes fit, and any bits are valid.
    unsafe { known.as_ptr().copy_to_nonoverlapping((&raw mut value).cast(), known.len()) };
    Ok(value)
}

/// Copies an array of such structs. The size of the first is the distance between them.
pub(crate) unsafe fn read_all<T: Growing>(first: *const T, count: usize, what: &str) -> Result<Vec<T>> {
    // SAFETY: The caller's promise, for each of `count` elements.
    (0..count).map(|at| unsafe { read(first.byte_add(at * stated_size(first, what)?), what) }).collect()
}

/// Checks a struct of the caller, and returns a function that fills it. So a bad one fails before any change.
pub(crate) unsafe fn writer<T: Growing>(place: *mut T, what: &str) -> Result<impl FnOnce(T) + use<T>> {
    const HEAD: usize = size_of::<u32>();
    // SAFETY: The caller's promise.
    let size = unsafe { stated_size(place, what) }?.min(size_of::<T>());
    // SAFETY: Both structs have at least `size` bytes.
    Ok(move |value: T| unsafe {
        place
            .cast::<u8>()
            .add(HEAD)
            .copy_from_nonoverlapping((&raw const value).cast::<u8>().add(HEAD), size - HEAD);
    })
}

// SPDX-License-Identifier: Apache-2.0
//! Defines how each type of field is encoded. The derive macro generates the implementations for structs.

use bytes::Bytes;
use uuid::Uuid;

use crate::decode::{DecodeError, Decoder};
use crate::encode::{EncodeError, Encoder};
use crate::records::Records;
use crate::text::Text;

/// A type that a message field can have. The coder knows whether the version is flexible.
pub trait Field: Sized {
    /// Decodes the value, as in `version` of the message.
    ///
    /// # Errors
    /// Fails if the value is null, truncated or malformed, or exceeds the decoder's limits.
    fn read(decoder: &mut Decoder, version: i16) -> Result<Self, DecodeError>;
    /// Encodes the value, as in `version` of the message.
    ///
    /// # Errors
    /// Fails if a length is too large to encode, or if the value contains a field or a null that `version` does not
    /// allow.
    fn write(&self, encoder: &mut Encoder, version: i16) -> Result<(), EncodeError>;
    /// Minimum size of an encoded value, to validate element counts.
    fn min_size(version: i16, flexible: bool) -> usize;
    /// Approximate memory outside of the value itself, both for its content and for the bytes that encode this. Records
    /// do not count.
    fn heap_bytes(&self) -> usize {
        0
    }
}

/// A field type that can be null.
pub trait Nullable: Field {
    /// Like [`Field::read`]; returns `None` for null.
    ///
    /// # Errors
    /// Fails if the value is truncated or malformed, or exceeds the decoder's limits.
    fn read_nullable(decoder: &mut Decoder, version: i16) -> Result<Option<Self>, DecodeError>;
    /// Like [`Field::write`]; `None` for null.
    ///
    /// # Errors
    /// Fails if a length is too large to encode, or if the value contains a field or a null that `version` does not
    /// allow.
    fn write_nullable(value: Option<&Self>, encoder: &mut Encoder, version: i16) -> Result<(), EncodeError>;
    /// Minimum size of an encoded value or null.
    fn min_nullable_size(version: i16, flexible: bool) -> usize {
        Self::min_size(version, flexible)
    }
}

macro_rules! number_field {
    ($ty:ty, $read:ident, $put:ident) => {
        impl Field for $ty {
            #[inline]
            fn read(decoder: &mut Decoder, _version: i16) -> Result<Self, DecodeError> {
                decoder.$read()
            }

            #[inline]
            fn write(&self, encoder: &mut Encoder, _version: i16) -> Result<(), EncodeError> {
                encoder.$put(*self);
                Ok(())
            }

            #[inline]
            fn min_size(_version: i16, _flexible: bool) -> usize {
                size_of::<$ty>()
            }
        }
    };
}

number_field!(i8, read_i8, put_i8);
number_field!(i16, read_i16, put_i16);
number_field!(u16, read_u16, put_u16);
number_field!(i32, read_i32, put_i32);
number_field!(u32, read_u32, put_u32);
number_field!(i64, read_i64, put_i64);
number_field!(f64, read_f64, put_f64);
number_field!(bool, read_bool, put_bool);
number_field!(Uuid, read_uuid, put_uuid);

impl Field for Text {
    fn read(decoder: &mut Decoder, version: i16) -> Result<Self, DecodeError> {
        Self::read_nullable(decoder, version)?.ok_or_else(|| decoder.null_error())
    }

    fn write(&self, encoder: &mut Encoder, version: i16) -> Result<(), EncodeError> {
        Self::write_nullable(Some(self), encoder, version)
    }

    fn min_size(_version: i16, flexible: bool) -> usize {
        if flexible { 1 } else { 2 }
    }

    fn heap_bytes(&self) -> usize {
        2 * self.len()
    }
}

impl Nullable for Text {
    fn read_nullable(decoder: &mut Decoder, _version: i16) -> Result<Option<Self>, DecodeError> {
        match decoder.read_string_length()? {
            Some(length) => decoder.read_text(length).map(Some),
            None => Ok(None),
        }
    }

    fn write_nullable(value: Option<&Self>, encoder: &mut Encoder, _version: i16) -> Result<(), EncodeError> {
        encoder.put_string_length(value.map(|text| text.len()))?;
        if let Some(text) = value {
            encoder.put_slice(text.as_bytes());
        }
        Ok(())
    }
}

/// Opaque bytes. Records use [`Encoder::put_records`].
impl Field for Bytes {
    fn read(decoder: &mut Decoder, version: i16) -> Result<Self, DecodeError> {
        Self::read_nullable(decoder, version)?.ok_or_else(|| decoder.null_error())
    }

    fn write(&self, encoder: &mut Encoder, version: i16) -> Result<(), EncodeError> {
        Self::write_nullable(Some(self), encoder, version)
    }

    fn min_size(_version: i16, flexible: bool) -> usize {
        if flexible { 1 } else { 4 }
    }

    fn heap_bytes(&self) -> usize {
        2 * self.len()
    }
}

/// Bytes below this size are copied, which costs less than a segment of their own.
const COPY_THRESHOLD: usize = 1024;

impl Nullable for Bytes {
    fn read_nullable(decoder: &mut Decoder, _version: i16) -> Result<Option<Self>, DecodeError> {
        match decoder.read_bytes_length()? {
            Some(length) => decoder.read_slice(length).map(Some),
            None => Ok(None),
        }
    }

    fn write_nullable(value: Option<&Self>, encoder: &mut Encoder, _version: i16) -> Result<(), EncodeError> {
        match value {
            Some(bytes) if bytes.len() < COPY_THRESHOLD => {
                encoder.put_length(Some(bytes.len()))?;
                encoder.put_slice(bytes);
                Ok(())
            }
            value => encoder.put_records(value),
        }
    }
}

impl Field for Records {
    fn read(decoder: &mut Decoder, version: i16) -> Result<Self, DecodeError> {
        Bytes::read(decoder, version).map(Self::Bytes)
    }

    fn write(&self, encoder: &mut Encoder, version: i16) -> Result<(), EncodeError> {
        Self::write_nullable(Some(self), encoder, version)
    }

    fn min_size(version: i16, flexible: bool) -> usize {
        Bytes::min_size(version, flexible)
    }
}

impl Nullable for Records {
    fn read_nullable(decoder: &mut Decoder, version: i16) -> Result<Option<Self>, DecodeError> {
        Ok(Bytes::read_nullable(decoder, version)?.map(Self::Bytes))
    }

    fn write_nullable(value: Option<&Self>, encoder: &mut Encoder, _version: i16) -> Result<(), EncodeError> {
        encoder.put_records(value)
    }
}

impl<T: Field> Field for Vec<T> {
    fn read(decoder: &mut Decoder, version: i16) -> Result<Self, DecodeError> {
        Self::read_nullable(decoder, version)?.ok_or_else(|| decoder.null_error())
    }

    fn write(&self, encoder: &mut Encoder, version: i16) -> Result<(), EncodeError> {
        Self::write_nullable(Some(self), encoder, version)
    }

    fn min_size(_version: i16, flexible: bool) -> usize {
        if flexible { 1 } else { 4 }
    }

    fn heap_bytes(&self) -> usize {
        size_of_val(self.as_slice()) + self.iter().map(T::heap_bytes).sum::<usize>()
    }
}

impl<T: Field> Nullable for Vec<T> {
    fn read_nullable(decoder: &mut Decoder, version: i16) -> Result<Option<Self>, DecodeError> {
        let element_size = T::min_size(version, decoder.is_flexible());
        let Some(count) = decoder.read_count(element_size, size_of::<T>())? else {
            return Ok(None);
        };
        // Limited: `read_count` has checked the remaining bytes and the allocation limit.
        let mut elements = Self::with_capacity(count);
        for _ in 0..count {
            elements.push(T::read(decoder, version)?);
        }
        Ok(Some(elements))
    }

    fn write_nullable(value: Option<&Self>, encoder: &mut Encoder, version: i16) -> Result<(), EncodeError> {
        encoder.put_length(value.map(Self::len))?;
        for element in value.into_iter().flatten() {
            element.write(encoder, version)?;
        }
        Ok(())
    }
}

/// A nullable struct: -1 for null, otherwise 1 and the struct (KIP-893).
///
/// # Errors
/// Fails if the value is truncated or malformed, or exceeds the decoder's limits.
pub fn read_nullable_struct<T: Field>(decoder: &mut Decoder, version: i16) -> Result<Option<T>, DecodeError> {
    if decoder.read_i8()? < 0 {
        return Ok(None);
    }
    T::read(decoder, version).map(Some)
}

/// See [`read_nullable_struct`].
///
/// # Errors
/// Fails if a length is too large to encode, or if the value contains a field or a null that `version` does not allow.
pub fn write_nullable_struct<T: Field>(
    value: Option<&T>,
    encoder: &mut Encoder,
    version: i16,
) -> Result<(), EncodeError> {
    if let Some(value) = value {
        encoder.put_i8(1);
        value.write(encoder, version)
    } else {
        encoder.put_i8(-1);
        Ok(())
    }
}

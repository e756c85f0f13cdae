// SPDX-License-Identifier: Apache-2.0
//! Test support (feature `generate`): random messages from a seed, and the output of Kafka's generated classes for
//! them. Must not be part of a product build.

use std::fmt::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use crate::records::Records;
use crate::text::Text;

/// A deterministic random number generator (SplitMix64).
#[derive(Clone, Debug)]
pub struct Source {
    state: u64,
    vocabulary: Option<Arc<Vocabulary>>,
}

/// The values of generated fields, for messages that have a meaning and repeat themselves. None of the lists is empty.
#[derive(Clone, Debug)]
pub struct Vocabulary {
    /// Names and other strings.
    pub texts: Vec<Text>,
    pub ids: Vec<Uuid>,
    /// Numbers. Those that do not fit into a field are cut off.
    pub numbers: Vec<i64>,
    /// Maximum length of arrays.
    pub longest_array: u64,
}

impl Source {
    /// The same seed gives the same numbers.
    pub fn new(seed: u64) -> Self {
        Self { state: seed, vocabulary: None }
    }

    /// As [`Self::new`]; generated fields have the values of `vocabulary`.
    pub fn with_vocabulary(seed: u64, vocabulary: Arc<Vocabulary>) -> Self {
        Self { state: seed, vocabulary: Some(vocabulary) }
    }

    /// One of the values that `list` selects from the vocabulary; `None` without one.
    fn choose<T: Clone>(&mut self, list: impl FnOnce(&Vocabulary) -> &[T]) -> Option<T> {
        let vocabulary = self.vocabulary.clone()?;
        let values = list(&vocabulary);
        Some(values[self.below(values.len() as u64) as usize].clone())
    }

    /// Random 64 bits.
    pub fn bits(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A random number below `bound`, which must not be 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.bits() % bound
    }

    /// True with probability 1/`n`.
    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// A random number, often a small or extreme one.
    fn number(&mut self) -> i64 {
        if let Some(number) = self.choose(|vocabulary| &vocabulary.numbers) {
            return number;
        }
        match self.below(8) {
            0 => 0,
            1 => -1,
            2 => i64::MAX,
            3 => i64::MIN,
            4 => self.below(256) as i64,
            _ => self.bits() as i64,
        }
    }
}

/// Generates random values for tests.
pub trait Generate: Sized {
    /// A random value that can be encoded and decoded in `version` without loss.
    fn generate(source: &mut Source, version: i16) -> Self;
    /// Appends the output of `toString` of Kafka's generated class for this value.
    fn print_like_kafka(&self, out: &mut String);
    /// The same for an element of an array.
    fn print_element_like_kafka(&self, out: &mut String) {
        self.print_like_kafka(out);
    }
}

macro_rules! generate_number {
    ($($ty:ty),*) => {$(
        impl Generate for $ty {
            fn generate(source: &mut Source, _version: i16) -> Self {
                source.number() as $ty
            }

            fn print_like_kafka(&self, out: &mut String) {
                let _ = write!(out, "{self}");
            }
        }
    )*};
}

generate_number!(i8, i16, u16, i32, u32, i64);

impl Generate for f64 {
    /// Without an exponent, which Java prints in another form.
    fn generate(source: &mut Source, _version: i16) -> Self {
        source.below(1_000_000) as Self / 4.0
    }

    fn print_like_kafka(&self, out: &mut String) {
        let _ = write!(out, "{self:?}");
    }
}

impl Generate for bool {
    fn generate(source: &mut Source, _version: i16) -> Self {
        source.one_in(2)
    }

    fn print_like_kafka(&self, out: &mut String) {
        let _ = write!(out, "{self}");
    }
}

impl Generate for Uuid {
    fn generate(source: &mut Source, _version: i16) -> Self {
        if let Some(id) = source.choose(|vocabulary| &vocabulary.ids) {
            return id;
        }
        if source.one_in(4) { Self::nil() } else { Self::from_u64_pair(source.bits(), source.bits()) }
    }

    /// Base64 for URLs without padding, like `toString` of `org.apache.kafka.common.Uuid`.
    fn print_like_kafka(&self, out: &mut String) {
        const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        for chunk in self.as_bytes().chunks(3) {
            let mut word = [0; 4];
            word[1..=chunk.len()].copy_from_slice(chunk);
            let bits = u32::from_be_bytes(word);
            for position in 0..=chunk.len() {
                let index = (bits >> (18 - 6 * position)) & 0x3f;
                out.push(char::from(ALPHABET[index as usize]));
            }
        }
    }
}

impl Generate for Text {
    fn generate(source: &mut Source, _version: i16) -> Self {
        if let Some(text) = source.choose(|vocabulary| &vocabulary.texts) {
            return text;
        }
        // Sometimes a length near the limit of one- and two-byte compact lengths.
        let length = match source.below(16) {
            0 => 126 + source.below(4),
            1 => 16_382 + source.below(4),
            _ => source.below(12),
        };
        let mut text = String::new();
        for _ in 0..length {
            text.push(match source.below(8) {
                0 => 'é',
                1 => '漢',
                2 => '🧵',
                _ => char::from(b'a' + source.below(26) as u8),
            });
        }
        // A string has at most 32,767 bytes.
        while text.len() > 32_767 {
            text.pop();
        }
        Self::from(text)
    }

    fn print_like_kafka(&self, out: &mut String) {
        let _ = write!(out, "'{self}'");
    }

    /// Kafka does not quote strings in arrays.
    fn print_element_like_kafka(&self, out: &mut String) {
        out.push_str(self);
    }
}

impl Generate for Bytes {
    fn generate(source: &mut Source, _version: i16) -> Self {
        let length = match source.below(16) {
            0 => 126 + source.below(4),
            1 => 1_022 + source.below(4),
            _ => source.below(12),
        };
        (0..length).map(|_| source.bits() as u8).collect::<Vec<u8>>().into()
    }

    fn print_like_kafka(&self, out: &mut String) {
        let signed: Vec<i8> = self.iter().map(|byte| byte.cast_signed()).collect();
        let _ = write!(out, "{signed:?}");
    }
}

impl Generate for Records {
    fn generate(source: &mut Source, version: i16) -> Self {
        Self::Bytes(Bytes::generate(source, version))
    }

    /// Kafka prints an object identity for records.
    fn print_like_kafka(&self, out: &mut String) {
        out.push_str("(records)");
    }
}

impl<T: Generate> Generate for Vec<T> {
    fn generate(source: &mut Source, version: i16) -> Self {
        // Small, since messages are nested. From 127 elements on, a compact count needs two bytes.
        let longest = source.vocabulary.as_ref().map(|vocabulary| vocabulary.longest_array);
        let length = match longest {
            Some(longest) => source.below(longest + 1),
            None if source.one_in(64) => 130,
            None => source.below(4),
        };
        (0..length).map(|_| T::generate(source, version)).collect()
    }

    fn print_like_kafka(&self, out: &mut String) {
        out.push('[');
        for (index, element) in self.iter().enumerate() {
            if index > 0 {
                out.push_str(", ");
            }
            element.print_element_like_kafka(out);
        }
        out.push(']');
    }
}

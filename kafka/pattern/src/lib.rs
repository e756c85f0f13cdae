// SPDX-License-Identifier: Apache-2.0
//! Translates the regular expressions that users write for Kafka into the syntax of the crate `regex`.
//!
//! Kafka compiles the patterns in requests with RE2/J, and the patterns in settings with Java's own library. The three
//! syntaxes look alike, but differ in details. For RE2, `[\w-.]` contains a hyphen and `{env}` is plain text, while `regex`
//! rejects both. And `[+--]` is a range for RE2, but a difference of sets for `regex`.
//!
//! The caller limits the length of the pattern, compiles the result, and limits the cost of matching.

#[cfg(test)]
mod tests;
mod translator;

pub use translator::{Alphabet, InvalidPattern};
use translator::{Syntax, translate};

/// Translates a pattern in RE2's syntax. The parentheses of the result are balanced, so it can be put into a group.
///
/// # Errors
/// Fails if the pattern has a syntax error, or too many Unicode classes.
pub fn translate_re2(pattern: &str, alphabet: Alphabet) -> Result<String, InvalidPattern> {
    translate(pattern, Syntax::Re2, alphabet)
}

/// Compiles a pattern that was written for Java. It is translated only if `compile` rejects it, because `regex` shares
/// features with Java that the translation lacks, such as nested classes. Groups keep their numbers.
///
/// # Errors
/// Returns the error of `compile` if the translation does not help, as with look-around and back-references.
pub fn compile_java<T, E>(pattern: &str, alphabet: Alphabet, compile: impl Fn(&str) -> Result<T, E>) -> Result<T, E> {
    compile(pattern).or_else(|error| match translate(pattern, Syntax::Java, alphabet) {
        Ok(translated) => compile(&translated),
        Err(_) => Err(error),
    })
}

// SPDX-License-Identifier: Apache-2.0
//! Compiles translated patterns. The expected results for RE2's syntax were checked with RE2/J 1.8.

use proptest::prelude::*;
use regex::bytes::{Regex, RegexBuilder};

use crate::{Alphabet, compile_java, translate_re2};

/// Each line has a pattern, a text that it matches, and a text that it does not match.
const VALID: &str = r"[\w-_]* a-_ a.
    [\d-z]+ 1-z a
    [a-z0-9-_.]+ a-_. A
    [+--] , .
    [--9]+ -.0 a
    [a&&b~~c]+ abc d
    [a[b]c [c cc
    []a-]+ ]a- b
    [^]a] b ]
    [:alpha:] p b
    [[:^digit:][:space:]] a 1
    [^\W_]+ a1 _
    .{env} a{env} a
    a{,2}b{01}c{1 a{,2}b{01}c{1 abc
    a{2}b{1,}?c{0,1} aabb abb
    \<a\>\_\- <a>_- a_-
    a\b{end} a{end} a
    a\Bb\S ab. ab
    \Qa.\E+\Q( a..( ab(
    \141\x62\x{63} abc ab
    (?P<1st>a)(?<b>b) ab a
    (?)(?ii)a(?i-i:b) Ab AB
    (?i)[^a] b A
    \pL+\p{Pd}\p{^Lu}\PN ab-cd ab-Cd
    \p{Greek}|\p{Latin}\p{Any} a. a
    [a-zä-ü]+é? abc A
    \w\d a1 ä1";

const INVALID: &str = r"[ [] [a- [b-a] [a-\d] [[:none:]] [\b] ( a)(b a\ * a|* a** a++ a{2}{3} a{1001} a{2,1} a{99999999999}
    (?!a) (?<=a) (?x)a (?u)a (\Q\E?u) (?i-) (?<a>b)(?<a>c) (a)\1 \8 \Z \E \x1 \x{} \x{110000} \p \p{Alpha} \p{age=3.0}";

fn compile(translated: &str, alphabet: Alphabet) -> Result<Regex, regex::Error> {
    RegexBuilder::new(&format!("^(?:{translated})$")).unicode(alphabet == Alphabet::Unicode).build()
}

#[test]
fn a_pattern_matches_what_it_matches_in_re2() {
    for line in VALID.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        for alphabet in [Alphabet::Ascii, Alphabet::Unicode] {
            let regex = compile(&translate_re2(words[0], alphabet).expect(line), alphabet).expect(line);
            assert!(regex.is_match(words[1].as_bytes()) && !regex.is_match(words[2].as_bytes()), "{line}: {regex}");
        }
    }
    let translated = translate_re2(r"\p{Greek}[ä-ü].", Alphabet::Unicode).unwrap();
    assert!(compile(&translated, Alphabet::Unicode).unwrap().is_match("λöé".as_bytes()));
}

#[test]
fn invalid_and_expensive_patterns_are_rejected() {
    for pattern in INVALID.split_whitespace() {
        assert!(translate_re2(pattern, Alphabet::Ascii).is_err(), "{pattern}");
    }
    assert!(translate_re2(&r"\pL".repeat(129), Alphabet::Ascii).is_err());
}

#[test]
fn a_pattern_for_java_never_gets_the_different_meaning_of_re2() {
    let java = |pattern: &str| compile_java(pattern, Alphabet::Ascii, |text| compile(text, Alphabet::Ascii));
    for pattern in [r"[\w-.]+", r"\Qa-1\E", r"\p{Lower}-\p{Alnum}", "[a-z&&[^b]]-1"] {
        assert!(java(pattern).expect(pattern).is_match(b"a-1"), "{pattern}");
    }
    for pattern in [r"[\w-.&&a]", r"[\w-.[a]]", r"\Qa\E{01}", r"\0141", "(?!a)b"] {
        assert!(java(pattern).is_err(), "{pattern}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_translation_compiles(pattern in r"(\\[QEwSbpx0]|\(\?i?\)|\[.{1,3}\]|\{1,?\}|[-a\\()|*?^&:{é]){0,6}") {
        if let Ok(translated) = translate_re2(&pattern, Alphabet::Ascii) {
            compile(&translated, Alphabet::Ascii).unwrap();
        }
    }
}

// SPDX-License-Identifier: Apache-2.0
//! Makes the invisible characters in a page's text visible by showing their code points. Text that is copied from the
//! page still contains the original characters.
use std::fmt::Write as _;

use odradek_admin::is_invisible;

/// Marks in a page, 50 KB together. Further invisible characters are replaced.
const MAX_MARKS: usize = 1000;

fn needs_mark(character: char) -> bool {
    !matches!(character, ' '..='~' | '\t' | '\n' | '\r') && is_invisible(character)
}

/// `html` comes from maud, so it has angle brackets only around tags.
pub(super) fn mark(html: String) -> String {
    if !html.contains(needs_mark) {
        return html;
    }
    let (mut marked, mut marks) = (String::with_capacity(html.len()), 0);
    for part in html.split_inclusive('<') {
        let (tag, text) = part.split_at(part.find('>').unwrap_or(0));
        let element = tag.split(' ').next().unwrap_or_default();
        marked.push_str(tag);
        for character in text.chars() {
            // A form must send its values unchanged.
            if !needs_mark(character) || element == "textarea" {
                marked.push(character);
            } else if marks == MAX_MARKS || matches!(element, "title" | "option" | "text") {
                marked.push(char::REPLACEMENT_CHARACTER);
            } else {
                marks += 1;
                let _ = write!(marked, r#"<span data-invisible="U+{:04X}">{character}</span>"#, u32::from(character));
            }
        }
    }
    marked
}

#[cfg(test)]
mod tests {
    use maud::html;

    use super::*;

    #[test]
    fn text_is_marked_within_a_bound_and_the_values_of_forms_stay() {
        let name = "a\u{202e}";
        let page = html! { title { (name) } p { (name) } }.into_string();
        assert_eq!(mark(page), "<title>a\u{fffd}</title><p>a<span data-invisible=\"U+202E\">\u{202e}</span></p>");
        let form = html! { input value={ ">" (name) }; textarea name="b" { (name) } }.into_string();
        assert_eq!(mark(form.clone()), form);
        assert_eq!(mark(name.repeat(2 * MAX_MARKS)).matches('\u{202e}').count(), MAX_MARKS);
    }
}

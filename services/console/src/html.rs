// SPDX-License-Identifier: Apache-2.0
//! The HTML components from which pages are built. `assets/console.css` defines their styles, and lists the classes
//! that pages may use directly.
//!
//! maud escapes all text. No code of the console uses `Html::from_already_escaped` for text from outside.
mod form;
mod table;

use maud::{Html, ToHtml, html};
use odradek_admin::Command;

use crate::format;
use crate::options::Options;
use crate::platform::Owner;
pub(crate) use form::{Field, checkbox, search_form};
pub(crate) use table::{Column, Paging, SortLink, Table};

/// The state of something. Each has a shape of its own besides its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    /// A filled circle.
    Good,
    /// A triangle.
    Warning,
    /// A cross.
    Bad,
    /// A dash.
    Neutral,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Bad => "bad",
            Self::Neutral => "neutral",
        }
    }
}

/// A state, by shape and text.
pub(crate) fn status(tone: Tone, text: impl ToHtml) -> Html {
    html! { span.status.(tone.class()) { (text) } }
}

/// A property, such as `internal` or `controller`.
pub(crate) fn badge(text: impl ToHtml) -> Html {
    html! { span.badge { (text) } }
}

/// A message in a box. Screen readers announce one with [`Tone::Bad`].
pub(crate) fn notice(tone: Tone, content: impl ToHtml) -> Html {
    html! { div.notice.(tone.class()) role=[(tone == Tone::Bad).then_some("alert")] { div { (content) } } }
}

/// The main statement of a page in large letters, with details below it.
pub(crate) fn headline(tone: Tone, sentence: impl ToHtml, details: impl ToHtml) -> Html {
    html! { div.notice.headline.(tone.class()) { div { h2 { (sentence) } (details) } } }
}

/// A message as the command line prints it, as a sentence. Text in backticks becomes code.
pub(crate) fn message(text: &str) -> Html {
    let mut characters = text.chars();
    let mut sentence: String = characters.next().map(|first| first.to_ascii_uppercase()).into_iter().collect();
    sentence.extend(characters);
    if !sentence.ends_with(['.', '?', '!']) {
        sentence.push('.');
    }
    let parts: Vec<&str> = sentence.split('`').collect();
    // Backticks within a word belong to a name, which is shown as it is.
    let is_between_words = |(before, after): (&&str, &&str)| {
        (before.is_empty() || before.ends_with([' ', '('])) && after.starts_with([' ', '.', ',', ';', ':', ')', '?'])
    };
    let has_code = parts.len() % 2 == 1 && parts.iter().zip(parts.iter().skip(2)).step_by(2).all(is_between_words);
    html! {
        @if has_code {
            @for (index, part) in parts.iter().enumerate() {
                @if index % 2 == 1 { code { (part) } } @else { (part) }
            }
        } @else { (sentence) }
    }
}

/// Stands in place of a list without entries. `next_step` says how it gets one.
pub(crate) fn empty_state(title: &str, next_step: impl ToHtml) -> Html {
    html! { div.empty { p { strong { (title) } } div { (next_step) } } }
}

/// A part of a page with a heading.
pub(crate) fn section(heading: &str, content: impl ToHtml) -> Html {
    html! { section { h2 { (heading) } (content) } }
}

/// A row of large figures, each with its label.
pub(crate) fn figures<'a>(entries: impl IntoIterator<Item = (&'a str, Html)>) -> Html {
    html! { dl.figures { @for (label, value) in entries { div { dt { (label) } dd { (value) } } } } }
}

/// Properties of one object, each with its label.
pub(crate) fn facts<'a>(entries: impl IntoIterator<Item = (&'a str, Html)>) -> Html {
    html! { dl.facts { @for (label, value) in entries { dt { (label) } dd { (value) } } } }
}

/// A link whose text is the name of an object. Characters that change the direction of text end with the name.
pub(crate) fn link(url: &str, name: &str) -> Html {
    html! { a href=(url) { bdi { @if name.trim().is_empty() { "\"" (name) "\"" } @else { (name) } } } }
}

/// A time, from milliseconds since 1970. `times.js` shows it in the time zone of the browser.
pub(crate) fn time(unix_ms: i64) -> Html {
    html! { time datetime=[format::rfc3339(unix_ms)] { (format::time(unix_ms)) } }
}

/// The time since then, as `3 min 5 s ago`. Its tooltip has the time itself.
pub(crate) fn ago(unix_ms: i64) -> Html {
    let seconds = format::now_ms().saturating_sub(unix_ms) / 1000;
    html! { span title=(format::time(unix_ms)) { (format::duration(seconds.saturating_mul(1000))) " ago" } }
}

/// A part that is replaced by fresh HTML every few seconds: the script requests the page again, and takes the element
/// with this id. The page gets a button that pauses it.
pub(crate) fn live(id: &str, seconds: u32, content: impl ToHtml) -> Html {
    html! { div.stack id=(id) data-live=(seconds) { (content) } }
}

/// Text to copy, such as YAML, with a label and a button.
pub(crate) fn copyable(label: &str, text: impl ToHtml) -> Html {
    html! {
        div.copyable {
            div { span { (label) } button.small.scripted type="button" data-copy { "Copy" } }
            pre { (text) }
        }
    }
}

/// A command with the options that reach this cluster, quoted for a shell.
pub(crate) fn command_line(options: &Options, command: Command) -> String {
    options.command_arguments.iter().fold(command, |command, word| command.flag(word)).to_string()
}

/// The box with the command that does the same as a page or a form.
pub(crate) fn command(options: &Options, command: Command) -> Html {
    copyable("CLI equivalent", command_line(options, command))
}

/// Stands in place of a form for an object that belongs to a resource.
pub(crate) fn owned_by(owner: &Owner) -> Html {
    let text = format!("this belongs to the {} resource `{}`; {}", owner.kind, owner.name, owner.how_to_edit());
    notice(Tone::Neutral, message(&text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_an_escaped_sentence_with_code() {
        assert_eq!(
            message("group <b> is in use; run `a <i>`").into_string(),
            "Group &lt;b&gt; is in use; run <code>a &lt;i&gt;</code>."
        );
        assert_eq!(message("group a`b does not exist").into_string(), "Group a`b does not exist.");
        assert_eq!(message("group a`b`c does not exist").into_string(), "Group a`b`c does not exist.");
    }

    #[test]
    fn options_of_the_connection_come_before_the_end_of_the_options() {
        let options = Options { command_arguments: vec!["--bootstrap-server=a:1".to_owned()], ..Options::default() };
        let line = command_line(&options, Command::new("group delete").argument("-x y"));
        assert_eq!(line, "odradek group delete --bootstrap-server=a:1 -- '-x y'");
    }
}

// SPDX-License-Identifier: Apache-2.0
//! Fields of forms. They belong in `form.form`, or side by side in `form.toolbar` or `div.row`.
use maud::{Html, ToHtml, html};

/// A field with its label: `Field::text("name", "Name", &name).hint("Letters and digits.").required()`.
#[derive(Debug)]
pub(crate) struct Field<'a> {
    control: Control<'a>,
    name: &'a str,
    label: &'a str,
    value: &'a str,
    hint: Option<&'a str>,
    error: Option<&'a str>,
    placeholder: Option<&'a str>,
    autocomplete: &'a str,
    is_required: bool,
}

#[derive(Debug)]
enum Control<'a> {
    /// With its attribute `type`.
    Input(&'static str),
    /// Text with a keyboard of digits. `type="number"` would round 64-bit numbers.
    Digits,
    /// With its number of rows.
    Lines(u32),
    /// With the value and the text of each choice.
    Select(Vec<(&'a str, &'a str)>),
    /// Digits, and a choice of the unit with its own name and value.
    Amount { name: &'a str, value: &'a str, units: Vec<&'a str> },
    /// Each has the label `NOUN CHOICE`.
    Checkboxes { noun: &'a str, choices: Vec<&'a str> },
}

impl<'a> Field<'a> {
    fn new(control: Control<'a>, name: &'a str, label: &'a str, value: &'a str) -> Self {
        let (hint, error, placeholder) = (None, None, None);
        Self { control, name, label, value, hint, error, placeholder, autocomplete: "off", is_required: false }
    }

    pub(crate) fn text(name: &'a str, label: &'a str, value: &'a str) -> Self {
        Self::new(Control::Input("text"), name, label, value)
    }

    pub(crate) fn number(name: &'a str, label: &'a str, value: &'a str) -> Self {
        Self::new(Control::Digits, name, label, value)
    }

    /// It is always empty: a page never has a password.
    pub(crate) fn password(name: &'a str, label: &'a str) -> Self {
        Self::new(Control::Input("password"), name, label, "")
    }

    /// Several lines. Browsers send their ends as CR LF.
    pub(crate) fn lines(name: &'a str, label: &'a str, value: &'a str, rows: u32) -> Self {
        Self::new(Control::Lines(rows), name, label, value)
    }

    /// `choices` have a value and a text.
    pub(crate) fn select(name: &'a str, label: &'a str, value: &'a str, choices: &[(&'a str, &'a str)]) -> Self {
        Self::new(Control::Select(choices.to_vec()), name, label, value)
    }

    /// `value` has the checked choices, separated by commas.
    pub(crate) fn checkboxes(
        name: &'a str,
        label: &'a str,
        value: &'a str,
        noun: &'a str,
        choices: Vec<&'a str>,
    ) -> Self {
        Self::new(Control::Checkboxes { noun, choices }, name, label, value)
    }

    /// Adds a choice of the unit to a number. The form has it as the field `name`.
    pub(crate) fn units(self, name: &'a str, value: &'a str, units: Vec<&'a str>) -> Self {
        Self { control: Control::Amount { name, value, units }, ..self }
    }

    /// An explanation below the field.
    pub(crate) fn hint(self, hint: &'a str) -> Self {
        Self { hint: Some(hint), ..self }
    }

    /// Why the value was refused, as the command line prints it. The field then has the focus.
    pub(crate) fn error(self, error: Option<&'a str>) -> Self {
        Self { error, ..self }
    }

    pub(crate) fn name(&self) -> &'a str {
        self.name
    }

    /// An example, or the default.
    pub(crate) fn placeholder(self, placeholder: &'a str) -> Self {
        Self { placeholder: Some(placeholder), ..self }
    }

    /// What the browser may fill in, such as `username`.
    pub(crate) fn autocomplete(self, autocomplete: &'a str) -> Self {
        Self { autocomplete, ..self }
    }

    pub(crate) fn required(self) -> Self {
        Self { is_required: true, ..self }
    }
}

impl ToHtml for Field<'_> {
    fn append_html_to(&self, output: &mut maud::Output) {
        let Self { name, value, placeholder, is_required, .. } = *self;
        let id = format!("field-{name}");
        let hint_id = self.hint.map(|_| format!("{id}-hint"));
        let error_id = self.error.map(|_| format!("{id}-error"));
        let described_by = [&error_id, &hint_id].into_iter().flatten().cloned().reduce(|ids, id| format!("{ids} {id}"));
        let (is_wrong, invalid) = (self.error.is_some(), self.error.map(|_| "true"));
        let input = |kind: &str, mode: Option<&str>| {
            html! {
                input id=(id) name=(name) type=(kind) inputmode=[mode] value=(value) placeholder=[placeholder]
                    required[is_required] aria-describedby=[&described_by]
                    aria-invalid=[invalid] autofocus[is_wrong] autocomplete=(self.autocomplete)
                    autocapitalize="off" spellcheck="false";
            }
        };
        output.push(html! {
            div.field {
                @if !matches!(self.control, Control::Checkboxes { .. }) { label for=(id) { (self.label) } }
                @match &self.control {
                    Control::Input(kind) => (input(kind, None)),
                    Control::Digits => (input("text", Some("numeric"))),
                    Control::Amount { name, value, units } => div.actions {
                        (input("text", Some("numeric")))
                        select name=(name) aria-label={ "Unit of " (self.label.to_lowercase()) } {
                            @for unit in units { option selected[unit == value] { (unit) } }
                        }
                    },
                    Control::Checkboxes { noun, choices } => fieldset aria-describedby=[&described_by] {
                        legend { (self.label) }
                        @for choice in choices {
                            label.check {
                                input type="checkbox" name=(name) value=(choice) autofocus[is_wrong]
                                    checked[value.split(',').any(|checked| checked.trim() == *choice)];
                                span { (noun) " " (choice) }
                            }
                        }
                    },
                    // Browsers drop one line break at the start.
                    Control::Lines(rows) => textarea id=(id) name=(name) rows=(rows) placeholder=[placeholder]
                        required[is_required] aria-describedby=[&described_by]
                        aria-invalid=[invalid] autofocus[is_wrong] spellcheck="false" { "\n" (value) },
                    Control::Select(choices) => select id=(id) name=(name) aria-describedby=[&described_by]
                        aria-invalid=[invalid] autofocus[is_wrong] {
                        @for (choice, text) in choices { option value=(choice) selected[*choice == value] { (text) } }
                    },
                }
                @if let Some(error) = self.error { p.error id=[&error_id] role="alert" { (super::message(error)) } }
                @if let Some(hint) = self.hint { p.hint id=[&hint_id] { (hint) } }
            }
        });
    }
}

/// A checkbox. The form has `NAME=true` if it is checked, and nothing otherwise: use `#[serde(default)]`.
pub(crate) fn checkbox(name: &str, label: &str, is_checked: bool) -> Html {
    html! { label.check { input type="checkbox" name=(name) value="true" checked[is_checked]; span { (label) } } }
}

/// A search with the parameter `q`, which the key `/` moves to. While the visitor types, the script replaces the
/// element with the id `results_id`, and keeps the URL current. `more` are other fields of the same form.
pub(crate) fn search_form(action: &str, label: &str, query: &str, results_id: &str, more: impl ToHtml) -> Html {
    html! {
        form.toolbar role="search" action=(action) data-replace=(results_id) {
            input type="search" name="q" value=(query) aria-label=(label) placeholder=(label) autocomplete="off"
                autocapitalize="off" spellcheck="false";
            (more)
            noscript { button type="submit" { "Search" } }
        }
    }
}

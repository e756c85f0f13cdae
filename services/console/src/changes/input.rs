// SPDX-License-Identifier: Apache-2.0
//! The submitted values of a form, as text. An invalid value is kept as it was entered, so that the form can show it
//! again.
use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use axum::RequestExt as _;
use axum::extract::{FromRequest, RawPathParams, Request};
use axum::http::Method;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use odradek_admin::Error;

/// Fields that only a submitted form has: a link must not confirm a deletion, or carry what the visitor cannot see.
const ONLY_IN_BODY: [&str; 6] = ["confirm", "confirmed", "warning", "password", "before", "offsets"];
/// The field that a body has once for each checked box. Its values become a list.
const CHECKBOXES: &str = "replicas";

/// The fields of the body, the query and the path of a request. Has no `Debug`, since it can hold a password.
#[derive(Clone, Default)]
pub(super) struct Input {
    values: BTreeMap<String, String>,
    /// What the fields show while they are empty. A request cannot set these texts.
    defaults: BTreeMap<String, String>,
    has_placeholders: bool,
}

/// The URL names the object, and takes precedence: browsers change the line breaks in the fields of a body.
impl<S: Send + Sync> FromRequest<S> for Input {
    type Rejection = Response;

    async fn from_request(mut request: Request, state: &S) -> Result<Self, Response> {
        let path = request.extract_parts::<RawPathParams>().await.map_err(IntoResponse::into_response)?;
        let (uri, is_post) = (request.uri().clone(), request.method() == Method::POST);
        let body = Bytes::from_request(request, state).await.map_err(IntoResponse::into_response)?;
        let in_body = form_urlencoded::parse(&body).filter(|_| is_post);
        let in_query = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        let in_query = in_query.filter(|(name, _)| !ONLY_IN_BODY.contains(&name.as_ref()));
        let mut values = BTreeMap::<String, String>::new();
        for (name, value) in in_body {
            let joined = values.entry(name.to_string()).or_default();
            if name == CHECKBOXES && !joined.is_empty() {
                joined.extend([",", &*value]);
            } else {
                *joined = value.into_owned();
            }
        }
        values.extend(in_query.map(|(name, value)| (name.into_owned(), value.into_owned())));
        values.extend(path.iter().map(|(name, value)| (name.to_owned(), value.to_owned())));
        Ok(Self { values, ..Self::default() })
    }
}

impl Input {
    /// The exact value; empty if the request has none.
    pub(super) fn get(&self, name: &str) -> &str {
        self.values.get(name).map_or("", String::as_str)
    }

    /// Gives a field its first value. What the request has stays.
    pub(super) fn preset(&mut self, name: &str, value: impl Display) {
        self.values.entry(name.to_owned()).or_insert_with(|| value.to_string());
    }

    /// Passes what a form has loaded to its fields, whatever the request has.
    pub(super) fn set(&mut self, name: &str, value: String) {
        self.values.insert(name.to_owned(), value);
    }

    /// Says which value applies if a field stays empty.
    pub(super) fn set_default(&mut self, name: &str, value: &str) {
        self.defaults.insert(name.to_owned(), format!("Default: {value}"));
    }

    /// The text for an empty field, with the default if it is known: `Default: 7 d`.
    pub(super) fn default_of(&self, name: &str) -> &str {
        self.defaults.get(name).map_or("The brokers' default", String::as_str)
    }

    /// A copy for the command of an unfinished form: [`Self::required`] returns the field's name in capitals.
    pub(super) fn with_placeholders(&self) -> Self {
        Self { has_placeholders: true, ..self.clone() }
    }

    /// The value without spaces around it, which must not be empty.
    pub(super) fn required(&self, name: &'static str) -> Result<String, Error> {
        match self.get(name).trim() {
            "" if self.has_placeholders => Ok(name.to_uppercase()),
            "" => Err(Error::invalid(name, "fill in this field")),
            value => Ok(value.to_owned()),
        }
    }

    pub(super) fn parse<T: FromStr<Err = String>>(&self, name: &'static str) -> Result<T, Error> {
        self.get(name).parse().map_err(|message| Error::invalid(name, message))
    }

    pub(super) fn number<T: FromStr>(&self, name: &'static str) -> Result<T, Error> {
        parse_number(self.get(name).trim()).map_err(|message| Error::invalid(name, message))
    }

    /// `None` for an empty field.
    pub(super) fn optional_number<T: FromStr>(&self, name: &'static str) -> Result<Option<T>, Error> {
        (!self.get(name).trim().is_empty()).then(|| self.number(name)).transpose()
    }

    /// Entries with commas or spaces between them.
    pub(super) fn list<T>(&self, name: &'static str, parse: fn(&str) -> Result<T, String>) -> Result<Vec<T>, Error> {
        let entries = self.get(name).split([',', ' ']).filter(|entry| !entry.is_empty());
        entries.map(parse).collect::<Result<_, _>>().map_err(|message| Error::invalid(name, message))
    }

    /// Lines of the form `NAME=VALUE`.
    pub(super) fn settings(&self, name: &'static str) -> Result<BTreeMap<String, String>, Error> {
        let mut settings = BTreeMap::new();
        for (index, line) in self.get(name).lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
            let wrong = |what: &str| Error::invalid(name, format!("line {}: {what}", index + 1));
            let pair = line.split_once('=').filter(|(setting, _)| !setting.trim().is_empty());
            let (setting, value) = pair.ok_or_else(|| wrong("expected NAME=VALUE, such as retention.ms=3600000"))?;
            if settings.insert(setting.trim().to_owned(), value.trim().to_owned()).is_some() {
                return Err(wrong(&format!("{} is in an earlier line too", setting.trim())));
            }
        }
        Ok(settings)
    }
}

pub(super) fn parse_number<T: FromStr>(text: &str) -> Result<T, String> {
    let is_digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().map_err(|_| if is_digits { "the number is too large" } else { "expected a whole number" }.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn input(name: &str, value: &str) -> Input {
        let mut input = Input::default();
        input.preset(name, value);
        input
    }

    #[test]
    fn settings_are_lines_and_an_error_names_the_line() {
        let settings = |text| input("settings", text).settings("settings").map_err(|error| error.to_string());
        let expected = [("a", "1=2"), ("b", "")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(settings(" a = 1=2 \r\n\r\nb=\r\n"), Ok(expected.into()));
        assert!(settings("a=1\n\nb").unwrap_err().starts_with("line 3: expected NAME=VALUE"));
        assert_eq!(settings("a=1\na=2").unwrap_err(), "line 2: a is in an earlier line too");
    }

    #[test]
    fn only_a_command_has_placeholders() {
        assert!(input("name", " ").required("name").is_err());
        assert_eq!(input("name", " ").with_placeholders().required("name").unwrap(), "NAME");
    }
}

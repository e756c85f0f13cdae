// SPDX-License-Identifier: Apache-2.0
//! Reads and changes the compatibility level and the mode, of one subject or of the whole registry.

use odradek_http::Method;
use serde_json::{Value, json};

use crate::connection::{Registry, subject_segment};
use crate::error::{Error, if_found};

/// A setting that a subject inherits from the registry, unless it has a value of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// What a new version may change, such as `BACKWARD`.
    Compatibility,
    /// Which registrations are accepted, such as `READONLY`.
    Mode,
}

impl Setting {
    /// The name of the field in a request.
    pub fn name(self) -> &'static str {
        match self {
            Self::Compatibility => "compatibility",
            Self::Mode => "mode",
        }
    }

    fn path(self, subject: Option<&str>) -> String {
        let resource = if self == Self::Mode { "/mode" } else { "/config" };
        resource.to_owned() + &subject.map_or_default(|name| format!("/{}", subject_segment(name)))
    }
}

impl Registry {
    /// The value that applies to a subject, which need not exist, or to the whole registry. `None` if the registry names none.
    ///
    /// # Errors
    /// Fails if the registry is unavailable or rejects the request, for example because the account lacks permission.
    pub async fn setting(&self, setting: Setting, subject: Option<&str>) -> Result<Option<String>, Error> {
        let response: Value = self.get(&format!("{}?defaultToGlobal=true", setting.path(subject))).await?;
        let field = if setting == Setting::Mode { "mode" } else { "compatibilityLevel" };
        Ok(response[field].as_str().map(str::to_owned))
    }

    /// Gives a subject, which need not exist, or the whole registry a value of its own.
    ///
    /// # Errors
    /// Fails if the registry is unavailable or rejects the request, for example because the value is unknown.
    pub async fn change_setting(&self, setting: Setting, subject: Option<&str>, value: &str) -> Result<(), Error> {
        self.send(Method::PUT, &setting.path(subject), &json!({setting.name(): value})).await.map(drop)
    }

    /// Removes a subject's own value, if it has one. Its other settings stay.
    ///
    /// # Errors
    /// Fails if the registry is unavailable or rejects the request.
    pub async fn remove_setting(&self, setting: Setting, subject: &str) -> Result<(), Error> {
        let path = setting.path(Some(subject));
        let Some(own) = if_found(self.get::<serde_json::Map<String, Value>>(&path).await)? else { return Ok(()) };
        // DELETE removes all settings of the subject, including an alias and rules. Only newer registries understand `null`.
        if setting == Setting::Compatibility && own.keys().any(|name| name != "compatibilityLevel") {
            return self.send(Method::PUT, &path, &json!({"compatibility": null})).await.map(drop);
        }
        if_found(self.send(Method::DELETE, &path, &Value::Null).await).map(drop)
    }
}

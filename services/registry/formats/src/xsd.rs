// SPDX-License-Identifier: Apache-2.0
//! XML Schema 1.0. A schema is stored as it was sent, and can be compared with other versions. XML documents are not
//! validated against it.
//!
//! Only the rules about names are checked: each name must be declared exactly once. A compatibility verdict assumes
//! that both versions also follow the other rules for schemas, which the application's validator checks.

mod compatibility;
mod components;
mod document;
mod overlap;

use self::components::Components;
use crate::budget::Budget;
use crate::error::Error;
use crate::format::{Dependency, Direction};

pub(crate) struct XsdSchema {
    text: String,
    components: Components,
}

impl XsdSchema {
    pub(crate) fn parse(text: &str, dependencies: &[Dependency<'_>], budget: &mut Budget) -> Result<Self, Error> {
        Ok(Self { components: Components::load(text, dependencies, budget)?, text: text.to_owned() })
    }

    pub(crate) fn canonical_text(&self) -> &str {
        &self.text
    }

    pub(crate) fn identity(&self, budget: &mut Budget) -> Result<String, Error> {
        document::identity(&self.text, budget)
    }

    pub(crate) fn check_reads(
        &self,
        writer: &Self,
        direction: Direction,
        budget: &mut Budget,
    ) -> Result<Vec<String>, Error> {
        compatibility::check(&self.components, &writer.components, direction, budget)
    }
}

// SPDX-License-Identifier: Apache-2.0
//! The verdicts about XML schemas hold in Python's validator xmlschema.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use odradek_registry_formats::{Budget, Direction, Format, Schema};

use super::python::run_script;

/// The script checks the rows of the table. This test also compares each of their schemas with each other one.
#[test]
#[ignore = "needs Python: make test-all"]
fn a_compatible_schema_accepts_the_old_documents() -> Result<()> {
    let mut schemas = Vec::new();
    for line in run_script("xsd_cases.py", &["services/registry/formats/tests/formats/xsd_changes.txt"])?.lines() {
        let (text, documents): (String, BTreeSet<String>) = serde_json::from_str(line)?;
        schemas.push((Schema::parse(Format::Xsd, &text, &[], &mut Budget::default())?, documents));
    }
    let mut compatible = 0;
    for (old, written) in &schemas {
        for (new, read) in &schemas {
            if new.compare(old, Direction::Backward, &mut Budget::default())?.is_empty() {
                ensure!(written.is_subset(read), "{new:?} refuses {:?} of {old:?}", written - read);
                compatible += 1;
            }
        }
    }
    ensure!(compatible > 2 * schemas.len(), "only {compatible} pairs are compatible");
    Ok(())
}

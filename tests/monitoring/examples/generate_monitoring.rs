// SPDX-License-Identifier: Apache-2.0
//! Writes the dashboards and `manifests/monitoring.yaml`: `make generate`.

use std::path::Path;

fn main() -> anyhow::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for (path, content) in odradek_monitoring::generated_files(&root)? {
        std::fs::write(root.join(path), content)?;
    }
    Ok(())
}

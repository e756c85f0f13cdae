// SPDX-License-Identifier: Apache-2.0
//! Chooses the JDK and the options with which Apache Kafka is measured.

use anyhow::{Context, Result};
use odradek_harness::KafkaJvm;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What Apache Kafka's documentation ("Operations", "Java Version") adds to the options of its start script.
const RECOMMENDED: &str =
    "-XX:MetaspaceSize=96m -XX:G1HeapRegionSize=16M -XX:MinMetaspaceFreeRatio=50 -XX:MaxMetaspaceFreeRatio=80";
/// From the same page.
const RECOMMENDED_HEAP_GIBIBYTES: f64 = 6.0;

/// An installation of Java.
#[derive(Clone)]
pub(crate) struct Jdk {
    program: PathBuf,
    /// Such as `25.0.3`.
    pub(crate) version: String,
}

impl Jdk {
    /// The newest one in `PATH`, `JAVA_HOME` and the folder of Linux distributions.
    pub(crate) fn find_newest() -> Result<Self> {
        let installed = std::fs::read_dir("/usr/lib/jvm").into_iter().flatten().flatten().map(|entry| entry.path());
        let homes = installed.chain(std::env::var_os("JAVA_HOME").map(PathBuf::from));
        let programs = homes.map(|home| home.join("bin/java")).chain(["java".into()]);
        let found = programs.filter_map(|program| Some(Self { version: version_of(&program)?, program }));
        found.max_by_key(|jdk| numbers(&jdk.version)).context("no Java (`tools/setup/install clients` installs it)")
    }

    /// With the recommended options. The heap is smaller if three would leave less than half of the memory to the page cache.
    pub(crate) fn recommended(&self, memory_gigabytes: f64) -> KafkaJvm {
        let heap = (memory_gigabytes * 1e9 / f64::from(1 << 30) / 6.0).round().clamp(1.0, RECOMMENDED_HEAP_GIBIBYTES);
        self.with(&format!("-Xms{heap}g -Xmx{heap}g {RECOMMENDED}"))
    }

    /// With the options of the start script. For comparisons of memory, where a large heap would flatter Odradek.
    pub(crate) fn with_default_heap(&self) -> KafkaJvm {
        self.with(KafkaJvm::DEFAULT_HEAP)
    }

    fn with(&self, options: &str) -> KafkaJvm {
        KafkaJvm { program: self.program.clone(), options: format!("{options} {}", KafkaJvm::COLLECTOR) }
    }
}

/// From a line such as `openjdk version "25.0.3" 2026-04-21`.
fn version_of(program: &Path) -> Option<String> {
    let output = Command::new(program).arg("-version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stderr);
    Some(text.split_once(" version \"")?.1.split('"').next()?.to_owned())
}

fn numbers(version: &str) -> Vec<u32> {
    version.split(['.', '-', '_']).map_while(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered_as_numbers() {
        assert!(["1.8.0_402", "9", "17.0.9", "17.0.15", "25-ea", "25.0.3"].map(numbers).is_sorted());
    }

    #[test]
    fn the_heap_fits_the_machine() {
        let jdk = Jdk { program: "java".into(), version: "25".to_owned() };
        for (gigabytes, heap) in [(2.0, "-Xmx1g"), (25.0, "-Xmx4g"), (256.0, "-Xmx6g")] {
            assert!(jdk.recommended(gigabytes).options.contains(heap), "{gigabytes} GB");
        }
    }
}

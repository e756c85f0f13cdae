// SPDX-License-Identifier: Apache-2.0
//! MinIO and Apache Iceberg's REST catalog, which captures reach through proxies with faults.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use odradek_harness::{
    CaptureProcess, Process, StoreProgram, StoreProxy, StoreServer, TestFolder, http, jars, launched_by, ports,
};
use serde_json::Value;

use super::RECOVERY_TIMEOUT;

pub(super) struct Lake {
    pub(super) store_proxy: StoreProxy,
    pub(super) catalog_proxy: StoreProxy,
    catalog_address: SocketAddr,
    _catalog: Process,
    pub(super) store: StoreServer,
    pub(super) folder: TestFolder,
}

impl Lake {
    pub(super) fn start(seed: u64) -> Result<Self> {
        let (store, folder, [port]) = (StoreServer::start(StoreProgram::Minio)?, TestFolder::create()?, ports::free()?);
        let mut command = java_command("iceberg-catalog", "IcebergCatalog", folder.path())?;
        command.arg(port.to_string()).arg(folder.path().join("catalog.db")).args([store.url(), store.endpoint()]);
        command.envs(environment(&store));
        let mut catalog = Process::start("Iceberg's catalog", command, &folder.path().join("catalog.log"))?;
        let catalog_address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        catalog.eventually(RECOVERY_TIMEOUT, || http::get(catalog_address, "/v1/config"))?;
        Ok(Self {
            store_proxy: StoreProxy::start(store.address(), seed)?,
            catalog_proxy: StoreProxy::start(catalog_address, seed)?,
            catalog_address,
            _catalog: catalog,
            store,
            folder,
        })
    }

    /// The catalog without its proxy.
    pub(super) fn catalog_url(&self) -> String {
        format!("http://{}", self.catalog_address)
    }

    /// Lets a reader reach the store without its proxy.
    pub(super) fn environment(&self) -> [(&'static str, String); 4] {
        environment(&self.store)
    }

    /// Starts a capture without waiting for it. `name` is its directory in the bucket, its group and, with `has_catalog`, its
    /// namespace.
    pub(super) fn spawn_capture(&self, name: &str, has_catalog: bool, arguments: &[&str]) -> Result<CaptureProcess> {
        let mut options = vec![
            format!("--storage={}/{name}", self.store.url()),
            format!("--endpoint={}", self.store_proxy.endpoint()),
            format!("--credentials-dir={}", self.store.credentials_directory().display()),
            format!("--group={name}"),
        ];
        if has_catalog {
            options.extend([format!("--catalog={}", self.catalog_proxy.endpoint()), format!("--namespace={name}")]);
        }
        CaptureProcess::spawn(&options.iter().map(String::as_str).chain(arguments.iter().copied()).collect::<Vec<_>>())
    }

    /// The current metadata of a table in the catalog.
    pub(super) fn metadata(&self, namespace: &str, table: &str) -> Result<Value> {
        let response = http::get(self.catalog_address, &format!("/v1/namespaces/{namespace}/tables/{table}"))?;
        ensure!(response.status == 200, "loading {namespace}.{table}: {}", response.body);
        Ok(response.json()["metadata"].take())
    }
}

fn environment(store: &StoreServer) -> [(&'static str, String); 4] {
    [
        ("AWS_ENDPOINT_URL", store.endpoint()),
        ("AWS_REGION", "us-east-1".to_owned()),
        ("AWS_ACCESS_KEY_ID", StoreServer::ACCESS_KEY.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", StoreServer::SECRET_KEY.to_owned()),
    ]
}

/// Compiles a class of `tests/clients/java` into `folder`. The command runs it in that folder, with the jars of `program`.
pub(super) fn java_command(program: &str, class: &str, folder: &Path) -> Result<Command> {
    let (mut classpath, classes) = (jars::jars_in(&jars::table_program(program)?)?, folder.join(class));
    jars::compile_classes(&classpath, &[class], &classes)?;
    classpath.insert(0, classes);
    let mut java = jars::java(&classpath)?;
    // Spark refuses a heap of less than 450 MB, and uses internal classes of the JDK.
    java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx1g"]);
    let packages = ["java.lang", "java.lang.invoke", "java.nio", "java.util", "sun.nio.ch", "sun.util.calendar"];
    java.args(packages.map(|package| format!("--add-opens=java.base/{package}=ALL-UNNAMED")));
    java.arg(format!("-Djava.io.tmpdir={}", folder.display())).arg(class);
    let mut command = launched_by(&["setpriv", "--pdeathsig", "KILL"].map(Into::into), java);
    command.current_dir(folder);
    Ok(command)
}

/// The number of snapshots in a table's metadata in which the capture or another program has merged data files.
pub(super) fn count_merges(metadata: &Value) -> usize {
    let summaries = metadata["snapshots"].as_array().into_iter().flatten().map(|snapshot| &snapshot["summary"]);
    let has_removed_files = |summary: &Value| summary["deleted-data-files"].as_str().is_some_and(|count| count != "0");
    summaries.filter(|summary| summary["operation"] == "replace" && has_removed_files(summary)).count()
}

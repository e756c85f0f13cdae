// SPDX-License-Identifier: Apache-2.0
//! Turns the volumes of a pod into files, and adapts the paths and addresses in them to this machine.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::LAKE;
use crate::histories::resources::{
    BUCKET_SECRET, CAPTURE_POD, LAKE_URL, Namespaces, PROXY, REGISTRY, bytes, items, name, text,
};

/// The directory and the address that stand for the file system and the network of a pod.
pub(super) struct Sandbox {
    pub(super) pod: Value,
    pub(super) root: String,
    pub(super) address: Ipv4Addr,
    /// The ConfigMaps of the namespace when the pod started.
    pub(super) config_maps: Vec<Value>,
}

impl Sandbox {
    /// Adapts an argument or the content of a file.
    pub(super) fn localize(&self, original: &str) -> String {
        let (address, namespace) = (self.address.to_string(), text(&self.pod["metadata"]["namespace"]));
        let mut local = original.replace("https://:", &format!("https://{address}:"));
        for path in ["/etc/odradek", "/secrets", "/plugins", "/dev/termination-log"] {
            local = local.replace(path, &format!("{}{path}", self.root));
        }
        local = local.replace(LAKE_URL, &Path::new(&self.root).with_file_name(LAKE).display().to_string());
        for service in [PROXY, REGISTRY].into_iter().filter(|service| name(&self.pod).starts_with(service)) {
            local = local.replace(&format!("{service}.{namespace}.svc"), &address);
            local = local.replace(&format!("{service}-peers.{namespace}.svc"), &address);
        }
        ["[::]", "0.0.0.0", "127.0.0.1", "$(POD_IP)"].iter().fold(local, |local, own| local.replace(own, &address))
    }

    /// Replaces the files that have changed.
    pub(super) fn mount(&self, secrets: &[Value], namespaces: &Namespaces) -> Result<()> {
        // A Secret may lack all files that the pod asks for. Its process then ends, and the pod does not become ready.
        std::fs::create_dir_all(&self.root)?;
        for (path, mut content) in files(&self.pod, secrets, &self.config_maps)? {
            if [".yaml", ".properties", "bootstrap-servers"].iter().any(|end| path.ends_with(end)) {
                content = namespaces.resolve(&self.localize(&String::from_utf8(content)?)).into();
            }
            if name(&self.pod).starts_with(CAPTURE_POD) && path.ends_with(".properties") {
                // The broker's certificate has its names in Kubernetes, and not its address here.
                content.extend(b"ssl.endpoint.identification.algorithm=\n");
            }
            let (path, new) = (format!("{}{path}", self.root), format!("{}/new", self.root));
            if std::fs::read(&path).ok().as_ref() != Some(&content) {
                std::fs::create_dir_all(Path::new(&path).parent().unwrap())?;
                std::fs::write(&new, content)?;
                std::fs::rename(new, path)?;
            }
        }
        Ok(())
    }
}

/// The files in the container of a pod by their paths, without the credentials for the API server.
pub(in crate::histories) fn files(
    pod: &Value,
    secrets: &[Value],
    config_maps: &[Value],
) -> Result<BTreeMap<String, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for mount in items(&pod["spec"]["containers"][0]["volumeMounts"]).filter(|mount| mount["name"] != "identity") {
        let mut add = |path: &str, content| files.insert(format!("{}/{path}", text(&mount["mountPath"])), content);
        let volume = items(&pod["spec"]["volumes"]).find(|volume| volume["name"] == mount["name"]).unwrap();
        for source in items(&volume["projected"]["sources"]).chain([volume]) {
            for item in items(&source["downwardAPI"]["items"]) {
                let annotation = text(&item["fieldRef"]["fieldPath"]).split('\'').nth(1).unwrap_or_default();
                add(text(&item["path"]), text(&pod["metadata"]["annotations"][annotation]).into());
            }
            for (field, objects) in [("secret", secrets), ("configMap", config_maps)] {
                let source = &source[field];
                let Some(wanted) = source["secretName"].as_str().or(source["name"].as_str()) else { continue };
                let mut beside =
                    objects.iter().filter(|of| of["metadata"]["namespace"] == pod["metadata"]["namespace"]);
                let object = beside.find(|of| name(of) == wanted);
                if object.is_none() && wanted.starts_with(BUCKET_SECRET) && source["optional"] == true {
                    continue;
                }
                let object = object.with_context(|| format!("cannot mount {wanted}"))?;
                for (key, value) in object["data"].as_object().into_iter().flatten() {
                    let item = items(&source["items"]).find(|item| item["key"] == **key);
                    if item.is_some() || source["items"].is_null() {
                        let content = if field == "secret" { bytes(value) } else { text(value).into() };
                        add(item.map_or(key, |item| text(&item["path"])), content);
                    }
                }
            }
        }
    }
    Ok(files)
}

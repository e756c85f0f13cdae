// SPDX-License-Identifier: Apache-2.0
//! The argument that names a mirror, and the lookup that all subcommands share.
use anyhow::{Result, anyhow};
use clap::Args;
use odradek_admin::mirror::{self, MirrorView};
use odradek_client::Client;
use odradek_model::check_mirror_name;

#[derive(Debug, Args)]
pub(super) struct Name {
    /// Name of the mirror.
    #[arg(value_name = "MIRROR", value_parser = |name: &str| check_mirror_name(name).map(|()| name.to_owned()))]
    pub(super) name: String,
}

pub(super) async fn find(client: &mut Client, name: &str) -> Result<MirrorView> {
    let found = Box::pin(mirror::describe(client, name)).await?;
    found.ok_or_else(|| anyhow!("mirror {name} does not exist; `odradek mirror list` lists the mirrors"))
}

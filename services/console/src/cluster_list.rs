// SPDX-License-Identifier: Apache-2.0
//! The start page of a console that serves several clusters, and the menu that leads from one cluster to another.
//!
//! Both show only the names that the console was started with. They need no login, and contact no cluster.
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use maud::{DOCTYPE, Html, html};

use crate::assets;
use crate::html::{Tone, notice};
use crate::site::Place;

/// The list of clusters. With an error status, it says that the requested address belongs to none of them.
pub(crate) fn page(place: &Place, theme: Option<&str>, status: StatusCode) -> Response {
    let document = html! {
        (DOCTYPE)
        html lang="en" data-theme=[theme] {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { "Clusters · Odradek" }
                link rel="icon" href=(assets::url("icon.svg"));
                link rel="stylesheet" href=(assets::url("console.css"));
            }
            body {
                header.top {
                    a.brand href="/" { img src=(assets::url("icon.svg")) alt="" width="22" height="22"; "Odradek" }
                }
                main.stack.narrow {
                    h1 { "Clusters" }
                    @if !status.is_success() { (notice(Tone::Bad, "This address belongs to none of these clusters.")) }
                    (links(place))
                }
            }
        }
    };
    let document = place.path().add_to_links(document.into_string());
    (status, [(CONTENT_TYPE, "text/html; charset=utf-8")], document).into_response()
}

/// The name of the cluster in the header of its pages. With several clusters, it opens the list of all.
pub(crate) fn menu(place: &Place, cluster_name: &str) -> Html {
    html! {
        @if place.names.is_empty() { span title="Cluster" { (cluster_name) } }
        @else { details.menu { summary { span.unseen { "Cluster " } strong { (cluster_name) } } (links(place)) } }
    }
}

fn links(place: &Place) -> Html {
    html! {
        nav.clusters.card aria-label="Clusters" {
            @for name in &place.names {
                @let is_current = place.name.as_ref() == Some(name);
                a data-absolute href={ (place.site.cluster_path(name).to_string()) "/" }
                    aria-current=[is_current.then_some("true")] { (name) }
            }
        }
    }
}

// SPDX-License-Identifier: Apache-2.0
//! The style sheet, the scripts and the icon, which are compiled into the program. Their URLs contain a hash of the
//! content, so browsers can cache them until the program changes.
use std::io::Write as _;
use std::sync::LazyLock;

use axum::extract::Path;
use axum::http::header::{ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, VARY};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse as _, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest as _, Sha256};

use crate::problem::Problem;

/// The route of [`serve`].
pub(crate) const PATH: &str = "/assets/{name}";

/// Name and content of each file in `assets`. A script comes after those that it imports.
const FILES: &[(&str, &str)] = &[
    ("console.css", include_str!("../assets/console.css")),
    ("forms.js", include_str!("../assets/forms.js")),
    ("icon.svg", include_str!("../assets/icon.svg")),
    ("keys.js", include_str!("../assets/keys.js")),
    ("times.js", include_str!("../assets/times.js")),
    ("charts.js", include_str!("../assets/charts.js")),
    ("sort.js", include_str!("../assets/sort.js")),
    ("parts.js", include_str!("../assets/parts.js")),
    ("invisible.js", include_str!("../assets/invisible.js")),
    ("marks.js", include_str!("../assets/marks.js")),
    ("panel.js", include_str!("../assets/panel.js")),
    ("records.js", include_str!("../assets/records.js")),
];

struct Asset {
    name: &'static str,
    /// With the hash: `keys.0123456789abcdef.js`.
    served_name: String,
    /// With the served names in its imports.
    content: String,
    gzip: Option<Vec<u8>>,
}

/// Computed for the first page, so that the start of the program does not wait for it.
static ASSETS: LazyLock<Vec<Asset>> = LazyLock::new(|| {
    let mut assets: Vec<Asset> = Vec::new();
    for &(name, content) in FILES {
        let content = assets.iter().fold(content.to_owned(), |content, imported| {
            content.replace(&format!("\"./{}\"", imported.name), &format!("\"./{}\"", imported.served_name))
        });
        let hash = Sha256::digest(&content).iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte));
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        let gzip = encoder.write_all(content.as_bytes()).and_then(|()| encoder.finish()).ok();
        assets.push(Asset { name, served_name: name.replacen('.', &format!(".{hash:016x}."), 1), content, gzip });
    }
    assets
});

/// The URL of a file in [`FILES`].
pub(crate) fn url(name: &str) -> String {
    let asset = ASSETS.iter().find(|asset| asset.name == name).expect("pages name only files of the program");
    format!("/assets/{}", asset.served_name)
}

pub(crate) async fn serve(Path(name): Path<String>, request: HeaderMap) -> Result<Response, Problem> {
    let asset = ASSETS.iter().find(|asset| asset.served_name == name);
    let asset = asset.ok_or_else(|| Problem::not_found("this file is of another version; reload the page"))?;
    let media_type = match asset.name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        _ => "image/svg+xml",
    };
    let headers =
        [(CONTENT_TYPE, media_type), (CACHE_CONTROL, "max-age=31536000, immutable"), (VARY, "accept-encoding")];
    let encodings = request.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    Ok(match &asset.gzip {
        Some(gzip) if encodings.split(',').any(|encoding| encoding.trim() == "gzip") => {
            (headers, [(CONTENT_ENCODING, HeaderValue::from_static("gzip"))], gzip.as_slice()).into_response()
        }
        _ => (headers, asset.content.as_str()).into_response(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size(ending: &str) -> usize {
        FILES.iter().filter(|(name, _)| name.ends_with(ending)).map(|(_, content)| content.len()).sum()
    }

    #[test]
    fn scripts_and_styles_stay_within_their_budgets() {
        assert!(size(".js") <= 40 * 1024, "the scripts have {} bytes", size(".js"));
        assert!(size(".css") <= 20 * 1024, "the styles have {} bytes", size(".css"));
    }

    #[test]
    fn no_script_or_style_has_a_url_that_ignores_the_path_of_the_console() {
        for (name, content) in FILES {
            let starts = ["\"/", "`/", "url(/"].into_iter().flat_map(|start| content.split(start).skip(1));
            // `/tail` is the end of a URL.
            let mut paths = starts.filter(|rest| rest.starts_with(char::is_alphabetic) && !rest.starts_with("tail\""));
            assert_eq!(paths.next().and_then(|rest| rest.lines().next()), None, "{name}");
        }
    }

    #[test]
    fn only_one_script_turns_text_into_html() {
        for (name, content) in FILES {
            assert_eq!(content.matches("createPolicy").count(), usize::from(*name == "parts.js"), "{name}");
        }
    }
}

//! The files that are compiled in.

use crate::response::typed;
use bytes::Bytes;
use http::header::CACHE_CONTROL;
use http::{HeaderValue, Response, StatusCode};
use std::hash::{DefaultHasher, Hasher};
use std::sync::LazyLock;

const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Name, type and content.
static FILES: [(&str, &str, &[u8]); 5] = [
    ("dashboard.css", CSS, include_bytes!("../assets/dashboard.css")),
    ("dashboard.js", SCRIPT, include_bytes!("../assets/dashboard.js")),
    ("uPlot.min.css", CSS, include_bytes!("../assets/uPlot.min.css")),
    ("uPlot.iife.min.js", SCRIPT, include_bytes!("../assets/uPlot.iife.min.js")),
    ("uPlot.LICENSE", "text/plain; charset=utf-8", include_bytes!("../assets/uPlot.LICENSE")),
];

/// It changes with the content of any file, so that browsers may keep files for ever.
pub(crate) static VERSION: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    FILES.iter().for_each(|(_, _, content)| hasher.write(content));
    format!("{:x}", hasher.finish())
});

pub(crate) fn address(name: &str) -> String {
    format!("/ui/assets/{name}?v={}", *VERSION)
}

pub(crate) fn respond(name: &str, version: &str) -> Option<Response<Bytes>> {
    let (_, kind, content) = FILES.iter().find(|(had, _, _)| *had == name)?;
    let mut response = typed(StatusCode::OK, kind, Bytes::from_static(content));
    if version == *VERSION {
        let for_ever = HeaderValue::from_static("public, max-age=31536000, immutable");
        response.headers_mut().insert(CACHE_CONTROL, for_ever);
    }
    Some(response)
}

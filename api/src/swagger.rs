//! Swagger UI, which shows the OpenAPI document under `/docs`.

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;

/// Starts the page. Without `validatorUrl`, it would send the document to a validator on the Internet.
const INITIALIZER: &str = r##"window.onload = () => {
  window.ui = SwaggerUIBundle({
    url: "/openapi.json",
    dom_id: "#swagger-ui",
    deepLinking: true,
    validatorUrl: "none",
    persistAuthorization: true,
    layout: "StandaloneLayout",
    presets: [SwaggerUIBundle.presets.apis, SwaggerUIStandalonePreset],
    plugins: [SwaggerUIBundle.plugins.DownloadUrl],
  });
};
"##;

/// A file that `build.rs` has unpacked, with its name and type.
macro_rules! unpacked {
    ($name:literal, $kind:literal) => {
        ($name, $kind, include_bytes!(concat!(env!("OUT_DIR"), "/", $name)))
    };
}

static FILES: [(&str, &str, &[u8]); 8] = [
    ("swagger-initializer.js", "text/javascript", INITIALIZER.as_bytes()),
    unpacked!("index.html", "text/html"),
    unpacked!("index.css", "text/css"),
    unpacked!("swagger-ui.css", "text/css"),
    unpacked!("swagger-ui-bundle.js", "text/javascript"),
    unpacked!("swagger-ui-standalone-preset.js", "text/javascript"),
    unpacked!("favicon-16x16.png", "image/png"),
    unpacked!("favicon-32x32.png", "image/png"),
];

/// The page and its files.
pub(crate) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/docs", get(|| async { Redirect::to("/docs/") }))
        .route("/docs/", get(|| async { file("index.html") }))
        .route("/docs/{*rest}", get(|Path(name): Path<String>| async move { file(&name) }))
}

fn file(name: &str) -> Response {
    match FILES.iter().find(|(file_name, ..)| *file_name == name) {
        Some(&(_, kind, content)) => ([(CONTENT_TYPE, kind)], content).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

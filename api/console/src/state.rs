//! What all pages share.

use axum::Router;
use minijinja::Environment;

/// Where the console is served.
pub const HOME: &str = "/ui";

/// What the console must know about its node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This software's version.
    pub version: String,
    /// The name of the cookie that holds the token of a person who has signed in.
    pub session_cookie: &'static str,
}

/// What all pages share.
pub(crate) struct Console {
    /// Answers the calls of the pages.
    pub(crate) api: Router,
    /// Writes the pages.
    pub(crate) templates: Environment<'static>,
    /// The settings of the node.
    pub(crate) settings: Settings,
}

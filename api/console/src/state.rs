//! What all pages share.

use std::sync::Arc;

use axum::Router;

use crate::sso::SingleSignOn;

/// Where the console is served.
pub const HOME: &str = "/ui";

/// What the console must know about its node.
#[derive(Clone)]
pub struct Settings {
    /// This software's version.
    pub version: String,
    /// The name of the cookie that holds the token of a person who has signed in.
    pub session_cookie: &'static str,
    /// `None` if calls need no token.
    pub sso: Option<Arc<dyn SingleSignOn>>,
}

/// What all pages share.
pub(crate) struct Console {
    /// Answers the calls of the pages.
    pub(crate) api: Router,
    pub(crate) settings: Settings,
}

impl Console {
    /// See [`SingleSignOn::origin`].
    pub(crate) fn sso_origin(&self) -> Option<String> {
        self.settings.sso.as_ref()?.origin()
    }
}

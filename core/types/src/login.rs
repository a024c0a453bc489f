//! What `message-hub login` and the console exchange. The console signs the person in at the identity
//! provider, and hands the command line a code for a session.

use serde::{Deserialize, Serialize};

/// `GET` returns [`LoginEndpoint`]. `POST` takes a [`CodeExchange`], and returns a [`LoginToken`].
pub const PATH: &str = "/ui/login";

/// Where the browser begins. The query has the `challenge`, and the `port` on 127.0.0.1 that takes the
/// `code`. Without a port, the page shows the code.
pub const START_PATH: &str = "/ui/sso/start";

/// Where people sign in.
#[derive(Debug, Serialize, Deserialize)]
pub struct LoginEndpoint {
    /// The hub's origin as its identity provider knows it.
    pub origin: String,
}

/// Asks for the token of a login.
#[derive(Serialize, Deserialize)]
pub struct CodeExchange {
    /// What the browser has brought.
    pub code: String,
    /// The secret whose SHA-256 is the login's challenge.
    pub secret: String,
}

/// The result of a login.
#[derive(Serialize, Deserialize)]
pub struct LoginToken {
    /// A bearer token for this hub.
    pub token: String,
}

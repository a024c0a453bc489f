//! Receives the code of a login from the browser, on a port of this machine (RFC 8252, section 7.3).

use std::io;
use std::net::Ipv4Addr;

use axum::Router;
use axum::extract::RawQuery;
use axum::http::StatusCode;
use axum::http::header::CONNECTION;
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::sync::watch;
use url::form_urlencoded;

use super::is_code_for;

/// A port that only this machine reaches.
pub(super) struct Listener(TcpListener);

impl Listener {
    pub(super) async fn bind() -> io::Result<Self> {
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map(Self)
    }

    pub(super) fn port(&self) -> io::Result<u16> {
        Ok(self.0.local_addr()?.port())
    }

    /// Waits for a code with this challenge. Any page can call the port, so other requests do not end the
    /// wait.
    pub(super) async fn receive(self, challenge: String) -> io::Result<String> {
        let (sender, mut received) = watch::channel(None);
        let callback = move |RawQuery(query): RawQuery| async move {
            let query = query.unwrap_or_default();
            let code = form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == "code");
            let response = match code.filter(|(_, code)| is_code_for(code, &challenge)) {
                Some((_, code)) => {
                    sender.send_replace(Some(code.into_owned()));
                    (StatusCode::OK, "You can close this tab, and return to your terminal.")
                }
                None => (StatusCode::BAD_REQUEST, "This is not the login that the terminal waits for."),
            };
            (response.0, [(CONNECTION, "close")], response.1)
        };

        // The server outlives this call, so that the browser gets its response while the code is exchanged.
        #[expect(clippy::disallowed_methods, reason = "the command line has no lifecycle")]
        tokio::spawn(axum::serve(self.0, Router::new().route("/", get(callback))).into_future());
        let code = received.wait_for(Option::is_some).await.map_err(io::Error::other)?;
        Ok(code.clone().unwrap_or_default())
    }
}

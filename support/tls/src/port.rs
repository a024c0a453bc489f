//! A port that may speak TLS, and follows changes of its files.

use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::configs::{PortKind, TlsConfigs};
use super::files::{Cause, FileContents, FileError, Files};
use super::mode::{Mode, WireProtocol};
use super::stream::Stream;

/// Encrypts the connections of a port.
#[derive(Debug, Default)]
pub struct Tls {
    mode: Mode,
    credentials: Option<Credentials>,
}

#[derive(Debug)]
struct Credentials {
    kind: PortKind,
    files: Files,
    last_read: Mutex<LastRead>,
    configs: ArcSwap<TlsConfigs>,
}

/// The contents at the last read, usable or not.
#[derive(Debug)]
struct LastRead {
    contents: FileContents,
    /// How many reads in a row have found them unusable.
    failures: u32,
    /// Why they are unusable, once that was reported.
    error: Option<String>,
}

/// Which failure in a row is reported. At the first, perhaps only one of the files has been replaced so far.
const REPORT_AFTER_FAILURES: u32 = 2;

impl Tls {
    /// Uses these files, even if others will refuse the certificate: see [`Self::certificate_error`].
    ///
    /// # Errors
    /// One of them cannot be used.
    pub fn open(mode: Mode, kind: PortKind, files: Files) -> Result<Self, FileError> {
        let contents = files.read();
        let configs = ArcSwap::from_pointee(TlsConfigs::new(kind, &files, &contents)?);
        let last_read = Mutex::new(LastRead { contents, failures: 0, error: None });
        Ok(Self { mode, credentials: Some(Credentials { kind, files, last_read, configs }) })
    }

    /// How the port treats encryption.
    #[must_use]
    pub const fn mode(&self) -> Mode {
        self.mode
    }

    /// Why others now refuse the certificate in use: it has expired, for example.
    #[must_use]
    pub fn certificate_error(&self) -> Option<FileError> {
        self.certificate_error_at(UnixTime::now())
    }

    fn certificate_error_at(&self, now: UnixTime) -> Option<FileError> {
        let Credentials { files, configs, .. } = self.credentials.as_ref()?;
        let reason = configs.load().rejection_reason(now)?;
        Some(files.certificate_error(Cause::Incompatible(reason)))
    }

    /// The certificate in use, and the intermediate ones. The file may hold others.
    #[must_use]
    pub fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.credentials
            .as_ref()
            .map(|credentials| credentials.configs.load().chain.clone())
            .unwrap_or_default()
    }

    /// The authorities in use. The file may hold others.
    #[must_use]
    pub fn authorities(&self) -> Vec<CertificateDer<'static>> {
        self.credentials
            .as_ref()
            .map(|credentials| credentials.configs.load().authorities.clone())
            .unwrap_or_default()
    }

    /// Why the changed files are not in use, from the time when [`Self::reload`] has reported it. Begins with
    /// the setting.
    #[must_use]
    pub fn reload_error(&self) -> Option<String> {
        self.credentials.as_ref()?.last_read.lock().error.clone()
    }

    /// Rereads the files, and uses them for new connections if they changed, are valid, and others accept the
    /// certificate. `None`: there is nothing to report.
    ///
    /// # Errors
    /// They are unusable for the second time in a row. The previous ones stay in use, and the error is not
    /// repeated until the files change again.
    pub fn reload(&self) -> Option<Result<(), FileError>> {
        let Credentials { kind, files, last_read, configs } = self.credentials.as_ref()?;
        let now = files.read();
        let mut last_read = last_read.lock();
        let is_new = last_read.contents != now;
        if !is_new && last_read.failures == 0 {
            return None;
        }
        let fresh = TlsConfigs::new(*kind, files, &now).and_then(|fresh| {
            match fresh.rejection_reason(UnixTime::now()) {
                Some(reason) => Err(files.certificate_error(Cause::Incompatible(reason))),
                None => Ok(fresh),
            }
        });
        let before = if is_new { 0 } else { last_read.failures };
        let failures = if fresh.is_err() { before.saturating_add(1) } else { 0 };
        let is_reported = failures >= REPORT_AFTER_FAILURES || last_read.error.is_some();
        let error =
            fresh.as_ref().err().filter(|_| is_reported).map(|error| format!("{}: {error}", error.setting));
        *last_read = LastRead { contents: now, failures, error };
        drop(last_read);
        match fresh {
            Ok(fresh) => {
                configs.store(Arc::new(fresh));
                Some(Ok(()))
            }
            Err(error) => (failures == REPORT_AFTER_FAILURES).then_some(Err(error)),
        }
    }

    /// Accepts an incoming connection, encrypted if it begins with a TLS handshake. The caller must
    /// [check](Mode::accepts) whether the port's mode permits it.
    ///
    /// # Errors
    /// The connection broke, or the handshake failed.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Stream> {
        let Some(credentials) = &self.credentials else { return Ok(Stream::Plain(stream)) };
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 || WireProtocol::sniff(first[0]) == WireProtocol::Plain {
            return Ok(Stream::Plain(stream));
        }
        let acceptor = TlsAcceptor::from(Arc::clone(&credentials.configs.load().server));
        Ok(Stream::Tls(Box::new(Box::pin(acceptor.accept(stream)).await?.into())))
    }

    /// Encrypts a connection that this side opened to another node.
    ///
    /// # Errors
    /// The connection broke, the handshake failed, or this port has no certificate.
    pub async fn connect(&self, stream: TcpStream) -> io::Result<Stream> {
        let config =
            self.credentials.as_ref().and_then(|credentials| credentials.configs.load().client.clone());
        let config = config.ok_or_else(|| io::Error::other("this node has no certificate"))?;
        // No name is sent or checked.
        let name = ServerName::try_from("node").map_err(io::Error::other)?;
        let connected = Box::pin(TlsConnector::from(config).connect(name, stream)).await?;
        Ok(Stream::Tls(Box::new(connected.into())))
    }
}

#[cfg(test)]
mod tests;

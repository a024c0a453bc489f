//! A port that may speak TLS, and follows changes of its files.

use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::configs::{Configs, Purpose};
use super::files::{Cause, Contents, FileError, Files};
use super::mode::{Mode, Spoken};
use super::stream::Stream;

/// Encrypts the connections of a port.
#[derive(Debug, Default)]
pub struct Tls {
    mode: Mode,
    certified: Option<Certified>,
}

#[derive(Debug)]
struct Certified {
    purpose: Purpose,
    files: Files,
    seen: Mutex<Seen>,
    configs: ArcSwap<Configs>,
}

/// The contents at the last read, usable or not.
#[derive(Debug)]
struct Seen {
    contents: Contents,
    /// How many reads in a row have found them unusable.
    failures: u32,
    /// Why they are unusable, once that was reported.
    error: Option<String>,
}

/// Which failure in a row is reported. At the first, perhaps only one of the files has been replaced so far.
const REPORTED: u32 = 2;

impl Tls {
    /// Uses these files, even if others will refuse the certificate: see [`Self::refusal`].
    ///
    /// # Errors
    /// One of them cannot be used.
    pub fn open(mode: Mode, purpose: Purpose, files: Files) -> Result<Self, FileError> {
        let contents = files.read();
        let configs = ArcSwap::from_pointee(Configs::new(purpose, &files, &contents)?);
        let seen = Mutex::new(Seen { contents, failures: 0, error: None });
        Ok(Self { mode, certified: Some(Certified { purpose, files, seen, configs }) })
    }

    /// How the port treats encryption.
    #[must_use]
    pub const fn mode(&self) -> Mode {
        self.mode
    }

    /// Why others now refuse the certificate in use: it has expired, for example.
    #[must_use]
    pub fn refusal(&self) -> Option<FileError> {
        self.refusal_at(UnixTime::now())
    }

    fn refusal_at(&self, now: UnixTime) -> Option<FileError> {
        let Certified { files, configs, .. } = self.certified.as_ref()?;
        let reason = configs.load().refusal(now)?;
        Some(files.certificate_error(Cause::Unfit(reason)))
    }

    /// The certificate in use, and the intermediate ones. The file may hold others.
    #[must_use]
    pub fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.certified.as_ref().map(|certified| certified.configs.load().chain.clone()).unwrap_or_default()
    }

    /// The authorities in use. The file may hold others.
    #[must_use]
    pub fn authorities(&self) -> Vec<CertificateDer<'static>> {
        self.certified
            .as_ref()
            .map(|certified| certified.configs.load().authorities.clone())
            .unwrap_or_default()
    }

    /// Why the changed files are not in use, from the time when [`Self::refresh`] has reported it. Begins with the setting.
    #[must_use]
    pub fn unused_files(&self) -> Option<String> {
        self.certified.as_ref()?.seen.lock().error.clone()
    }

    /// Rereads the files, and uses them for new connections if they changed, are valid, and others accept the certificate.
    /// `None`: there is nothing to report.
    ///
    /// # Errors
    /// They are unusable for the second time in a row. The previous ones stay in use, and the error is not repeated until the
    /// files change again.
    pub fn refresh(&self) -> Option<Result<(), FileError>> {
        let Certified { purpose, files, seen, configs } = self.certified.as_ref()?;
        let now = files.read();
        let mut seen = seen.lock();
        let is_new = seen.contents != now;
        if !is_new && seen.failures == 0 {
            return None;
        }
        let fresh =
            Configs::new(*purpose, files, &now).and_then(|fresh| match fresh.refusal(UnixTime::now()) {
                Some(reason) => Err(files.certificate_error(Cause::Unfit(reason))),
                None => Ok(fresh),
            });
        let before = if is_new { 0 } else { seen.failures };
        let failures = if fresh.is_err() { before.saturating_add(1) } else { 0 };
        let is_reported = failures >= REPORTED || seen.error.is_some();
        let error =
            fresh.as_ref().err().filter(|_| is_reported).map(|error| format!("{}: {error}", error.setting));
        *seen = Seen { contents: now, failures, error };
        drop(seen);
        match fresh {
            Ok(fresh) => {
                configs.store(Arc::new(fresh));
                Some(Ok(()))
            }
            Err(error) => (failures == REPORTED).then_some(Err(error)),
        }
    }

    /// Accepts an incoming connection, encrypted if it begins with a TLS handshake. The caller must [check](Mode::takes)
    /// whether the port's mode permits it.
    ///
    /// # Errors
    /// The connection broke, or the handshake failed.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Stream> {
        let Some(certified) = &self.certified else { return Ok(Stream::Plain(stream)) };
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 || Spoken::of(first[0]) == Spoken::Plain {
            return Ok(Stream::Plain(stream));
        }
        let acceptor = TlsAcceptor::from(Arc::clone(&certified.configs.load().server));
        Ok(Stream::Tls(Box::new(Box::pin(acceptor.accept(stream)).await?.into())))
    }

    /// Encrypts a connection that this side opened to another node.
    ///
    /// # Errors
    /// The connection broke, the handshake failed, or this port has no certificate.
    pub async fn connect(&self, stream: TcpStream) -> io::Result<Stream> {
        let config = self.certified.as_ref().and_then(|certified| certified.configs.load().client.clone());
        let config = config.ok_or_else(|| io::Error::other("this node has no certificate"))?;
        // No name is sent or checked.
        let name = ServerName::try_from("node").map_err(io::Error::other)?;
        let connected = Box::pin(TlsConnector::from(config).connect(name, stream)).await?;
        Ok(Stream::Tls(Box::new(connected.into())))
    }
}

#[cfg(test)]
mod tests;

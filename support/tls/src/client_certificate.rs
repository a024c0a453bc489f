//! A client certificate that follows its files.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::aws_lc_rs;
use rustls::sign::CertifiedKey;

use super::configs::incompatible;
use super::files::FileContents;
use super::{FileError, Files, certificates, private_key};

/// Reads its files whenever a server asks for a certificate.
pub struct ClientCertificate {
    files: Files,
    /// What the files held last, and the last certificate that could be used.
    current: Mutex<(FileContents, Arc<CertifiedKey>)>,
}

impl std::fmt::Debug for ClientCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ClientCertificate").field(&self.files).finish()
    }
}

impl ClientCertificate {
    /// Reads the files for the first time.
    ///
    /// # Errors
    /// They hold no certificate with its key.
    pub fn load(files: Files) -> Result<Self, FileError> {
        let contents = files.read();
        let key = certified_key(&files, &contents)?;
        Ok(Self { files, current: Mutex::new((contents, key)) })
    }
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let contents = self.files.read();
        let (seen, key) = &mut *self.current.lock();

        if contents != *seen {
            match certified_key(&self.files, &contents) {
                Ok(renewed) => *key = renewed,
                // The two files may not be replaced at the same moment.
                Err(error) => {
                    tracing::warn!(error = %hub_types::error::chain(&error), "the last client certificate stays in use")
                }
            }
            *seen = contents;
        }
        Some(Arc::clone(key))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn certified_key(files: &Files, contents: &FileContents) -> Result<Arc<CertifiedKey>, FileError> {
    let chain = certificates(contents.certificate(files)?).map_err(|error| files.certificate_error(error))?;
    let key = private_key(contents.key(files)?).map_err(|error| files.key_error(error))?;

    let certified = CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider());
    certified.map(Arc::new).map_err(|error| files.key_error(incompatible(&error)))
}

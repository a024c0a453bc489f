//! Whom a client trusts: the public authorities, and those in a file.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use webpki_root_certs::TLS_SERVER_ROOT_CERTS;

use super::pem::{PemError, certificates, to_pem};

/// Why a client cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The text holds no usable certificate.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// An authority, or the library, cannot be used.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    /// The authorities cannot be used together.
    #[error(transparent)]
    Verifier(#[from] VerifierBuilderError),
}

/// The TLS settings of a client that checks the names of servers. `authorities` is PEM text: certificates of
/// authorities, or of the servers themselves.
///
/// # Errors
/// The text holds no certificate, or one that cannot be used.
pub fn trust(authorities: Option<&[u8]>) -> Result<ClientConfig, TrustError> {
    let mut roots = RootCertStore::empty();
    for authority in TLS_SERVER_ROOT_CERTS {
        roots.add(authority.clone())?;
    }
    let pinned = authorities.map(certificates).transpose()?.unwrap_or_default();
    for authority in &pinned {
        roots.add(authority.clone())?;
    }
    let provider = Arc::new(aws_lc_rs::default_provider());
    let config =
        ClientConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions()?;
    if pinned.is_empty() {
        return Ok(config.with_root_certificates(roots).with_no_client_auth());
    }
    let strict = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()?;
    let verifier = Arc::new(LenientVerifier { strict, pinned });
    Ok(config.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

/// The public authorities as PEM, for clients that set up TLS themselves.
#[must_use]
pub fn public_authorities() -> String {
    to_pem(TLS_SERVER_ROOT_CERTS)
}

/// The authorities of the operating system as PEM, or those that `SSL_CERT_FILE` and `SSL_CERT_DIR` name. On
/// a system without a trust store, such as a minimal image, the public ones. Blocks.
///
/// # Errors
/// There is a trust store, but nothing of it can be read.
pub fn system_authorities() -> std::io::Result<String> {
    let mut store = rustls_native_certs::load_native_certs();
    if store.certs.is_empty() {
        return store
            .errors
            .pop()
            .map_or_else(|| Ok(public_authorities()), |error| Err(std::io::Error::other(error)));
    }
    // Trust stores hold old certificates that rustls cannot parse.
    store.certs.retain(|authority| RootCertStore::empty().add(authority.clone()).is_ok());
    Ok(to_pem(&store.certs))
}

/// Accepts two kinds of certificate that people make for their own servers and other clients accept, but the
/// library refuses:
///
/// - a server's own certificate that is trusted explicitly and claims to be an authority, as
///   `openssl req -x509` makes it;
/// - one that has its host only in the subject's common name.
#[derive(Debug)]
struct LenientVerifier {
    strict: Arc<WebPkiServerVerifier>,
    pinned: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for LenientVerifier {
    fn verify_server_cert(
        &self,
        server: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = match self.strict.verify_server_cert(server, intermediates, name, ocsp, now) {
            // The dates are valid: the library checks them before anything that it reports as `Other`.
            Err(Error::InvalidCertificate(CertificateError::Other(_))) if self.pinned.contains(server) => {
                verify_server_name(&ParsedCertificate::try_from(server)?, name)
                    .map(|()| ServerCertVerified::assertion())
            }
            verified => verified,
        };
        match verified {
            // Everything else is valid: the name is checked last.
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                presented, ..
            })) if presented.is_empty() && is_common_name(server, &name.to_str()) => {
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.strict.verify_tls12_signature(message, server, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.strict.verify_tls13_signature(message, server, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.strict.supported_verify_schemes()
    }
}

/// Whether the subject's common name is this host.
fn is_common_name(certificate: &CertificateDer<'_>, host: &str) -> bool {
    /// The identifier of the common name, 2.5.4.3, in DER.
    const COMMON_NAME: &[u8] = &[0x06, 0x03, 0x55, 0x04, 0x03];
    let mut parsed = RootCertStore::empty();
    if parsed.add(certificate.clone().into_owned()).is_err() {
        return false;
    }
    let Some(subject) = parsed.roots.first().map(|anchor| anchor.subject.as_ref()) else { return false };
    let names = subject.windows(COMMON_NAME.len()).enumerate().filter(|(_, bytes)| *bytes == COMMON_NAME);
    // A string follows: its type, its length, its bytes.
    let text = |at: usize| match subject.get(at + COMMON_NAME.len()..)? {
        [_, length, rest @ ..] => rest.get(..usize::from(*length)),
        _ => None,
    };
    names.filter_map(|(at, _)| text(at)).any(|name| name.eq_ignore_ascii_case(host.as_bytes()))
}

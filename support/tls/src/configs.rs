//! TLS configuration: which certificates a port accepts, and which one it presents.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig,
    SignatureScheme,
};

use super::failure::certificate_problem;
use super::files::{Cause, FileContents, FileError, Files};
use super::pem::{certificates, private_key};

/// The purpose of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortKind {
    /// Other nodes: both sides present a certificate of the authority, whatever its name.
    Peers,
    /// HTTP clients, which present no certificate.
    Clients,
}

/// Everything that a port needs to speak TLS.
#[derive(Debug)]
pub(super) struct TlsConfigs {
    pub(super) server: Arc<ServerConfig>,
    pub(super) client: Option<Arc<ClientConfig>>,
    /// The certificate, and the intermediate ones.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// The authorities that must have issued a peer's certificate.
    pub(super) authorities: Vec<CertificateDer<'static>>,
    verifiers: Verifiers,
}

/// Verify the port's own certificate as others do.
#[derive(Debug)]
enum Verifiers {
    Clients(Arc<CryptoProvider>),
    Peers { as_client: Arc<dyn ClientCertVerifier>, as_server: Arc<AnyNameVerifier> },
}

pub(super) fn incompatible(error: &Error) -> Cause {
    Cause::Incompatible(match error {
        Error::InconsistentKeys(_) => "the key does not belong to the certificate".to_owned(),
        error => error.to_string(),
    })
}

impl TlsConfigs {
    pub(super) fn new(kind: PortKind, files: &Files, contents: &FileContents) -> Result<Self, FileError> {
        let chain =
            certificates(contents.certificate(files)?).map_err(|error| files.certificate_error(error))?;
        if let Some(Err(error)) = chain.first().map(ParsedCertificate::try_from) {
            return Err(files.certificate_error(incompatible(&error)));
        }
        let key = private_key(contents.key(files)?).map_err(|error| files.key_error(error))?;
        let provider = Arc::new(aws_lc_rs::default_provider());
        match kind {
            PortKind::Clients => {
                let server = client_port_config(Arc::clone(&provider), chain.clone(), key);
                let server = Arc::new(server.map_err(|error| files.key_error(incompatible(&error)))?);
                let verifiers = Verifiers::Clients(provider);
                Ok(Self { server, client: None, chain, authorities: Vec::new(), verifiers })
            }
            PortKind::Peers => {
                let named = certificates(contents.authorities(files)?);
                let named = named.map_err(|error| files.authorities_error(error))?;
                let roots = root_store(named.clone())
                    .map_err(|error| files.authorities_error(incompatible(&error)))?;
                peer_port_configs(&provider, named, roots, chain, key)
                    .map_err(|error| files.key_error(incompatible(&error)))
            }
        }
    }

    /// Why others refuse the certificate at this time, as far as this node can tell.
    pub(super) fn rejection_reason(&self, now: UnixTime) -> Option<String> {
        match &self.verifiers {
            Verifiers::Clients(provider) => client_rejection_reason(provider, &self.chain, now),
            Verifiers::Peers { as_client, as_server } => {
                let (own, intermediates) = self.chain.split_first()?;
                let refused = as_client.verify_client_cert(own, intermediates, now).err();
                refused
                    .or_else(|| as_server.verify(own, intermediates, now).err())
                    .as_ref()
                    .map(describe_rejection)
            }
        }
    }
}

fn root_store(authorities: Vec<CertificateDer<'static>>) -> Result<Arc<RootCertStore>, Error> {
    let mut roots = RootCertStore::empty();
    authorities.into_iter().try_for_each(|authority| roots.add(authority))?;
    Ok(Arc::new(roots))
}

fn client_port_config(
    provider: Arc<CryptoProvider>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig, Error> {
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13, &TLS12])?;
    let mut server = builder.with_no_client_auth().with_single_cert(chain, key)?;
    server.alpn_protocols = ["h2", "http/1.1"].map(|name| name.as_bytes().to_vec()).to_vec();
    Ok(server)
}

fn describe_rejection(error: &Error) -> String {
    certificate_problem(error).map_or_else(|| error.to_string(), |problem| format!("it {problem}"))
}

/// Checks the dates and the purpose, since this node does not know whom its clients trust.
fn client_rejection_reason(
    provider: &CryptoProvider,
    chain: &[CertificateDer<'_>],
    now: UnixTime,
) -> Option<String> {
    let (own, intermediates) = chain.split_first()?;
    let algorithms = provider.signature_verification_algorithms.all;
    let certificate = ParsedCertificate::try_from(own).ok()?;
    let nobody = RootCertStore::empty();
    match verify_server_cert_signed_by_trust_anchor(&certificate, &nobody, intermediates, now, algorithms) {
        Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) | Ok(()) => None,
        Err(Error::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
        )) => Some("it is not valid for servers".to_owned()),
        // Some clients accept what this library does not.
        Err(error) => certificate_problem(&error).map(|_| describe_rejection(&error)),
    }
}

/// Both ends are nodes of the hub, so TLS 1.3 alone is enough. Sessions are never resumed, because there are
/// few connections, and each must present its certificate.
fn peer_port_configs(
    provider: &Arc<CryptoProvider>,
    authorities: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<TlsConfigs, Error> {
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(provider));
    let verifier = verifier.build().map_err(|error| Error::General(error.to_string()))?;
    let nodes = Arc::new(AnyNameVerifier { roots, provider: Arc::clone(provider) });
    let verifiers = Verifiers::Peers { as_client: Arc::clone(&verifier), as_server: Arc::clone(&nodes) };
    let mut server = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain.clone(), key.clone_key())?;
    server.send_tls13_tickets = 0;
    let mut client = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(nodes)
        .with_client_auth_cert(chain.clone(), key)?;
    client.resumption = Resumption::disabled();
    client.enable_sni = false;
    Ok(TlsConfigs { server: Arc::new(server), client: Some(Arc::new(client)), chain, authorities, verifiers })
}

/// Accepts every certificate of an authority, whatever its name: nodes move, and prove their identity with
/// the cluster's key.
#[derive(Debug)]
struct AnyNameVerifier {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
}

impl AnyNameVerifier {
    fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, now, algorithms)
    }
}

impl ServerCertVerifier for AnyNameVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(end_entity, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

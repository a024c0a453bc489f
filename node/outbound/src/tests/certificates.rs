//! Which certificates are accepted, and what is reported about the others.

use hub_core::delivery::CertificateFault;
use rcgen::{BasicConstraints, CertificateParams, CustomExtension, DnType, IsCa, KeyPair, date_time_ymd};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::TlsAcceptor;

use super::connections::LONG_LIFETIMES;
use super::*;
use crate::connections::Lifetimes;

/// A self-signed certificate, as people make one for a single server.
pub(super) struct SelfSigned {
    pub(super) pem: String,
    config: ServerConfig,
}

impl SelfSigned {
    pub(super) fn new(change: impl FnOnce(&mut CertificateParams)) -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let certificate = params.self_signed(&key).unwrap();
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.der().clone()],
                PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
            )
            .unwrap();
        Self { pem: certificate.pem(), config }
    }

    /// Accepts connections that speak one of `protocols`.
    pub(super) fn acceptor(&self, protocols: &[&str]) -> TlsAcceptor {
        let mut config = self.config.clone();
        config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        Arc::new(config).into()
    }

    /// A client that trusts this certificate, and resolves every name to this machine.
    pub(super) fn client(&self) -> Outbound {
        self.client_with_lifetimes(LONG_LIFETIMES)
    }

    pub(super) fn client_with_lifetimes(&self, lifetimes: Lifetimes) -> Outbound {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("server.pem");
        std::fs::write(&file, &self.pem).unwrap();
        let options = Options { ca_file: Some(file), ..Options::default() };
        let here = FixedResolver(Some(vec![Ipv4Addr::LOCALHOST.into()]));
        options.build_with_lifetimes(lifetimes, with_loopback(), Arc::new(here)).unwrap()
    }
}

/// How a client reacts to the certificate of `host`.
async fn call_host(self_signed: &SelfSigned, client: &Outbound, host: &str) -> Result<u16, TransportError> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let acceptor = self_signed.acceptor(&["http/1.1"]);
    let uri = format!("https://{host}:{}/", listener.local_addr().unwrap().port()).parse().unwrap();
    let mut server = JoinSet::new();
    server.spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        if let Ok(mut stream) = acceptor.accept(stream).await {
            let _ = stream.read(&mut [0; 4096]).await;
            stream.write_all(&ok(b"")).await.unwrap();
            std::future::pending::<()>().await;
        }
    });
    client.call(call(uri, LONG_TIMEOUT)).await.map(|response| response.status)
}

#[tokio::test]
async fn a_server_whose_own_certificate_is_named_is_trusted() {
    let authority = SelfSigned::new(|_| {});
    assert_eq!(call_host(&authority, &authority.client(), "127.0.0.1").await, Ok(200));
    let plain = SelfSigned::new(|params| params.is_ca = IsCa::ExplicitNoCa);
    assert_eq!(call_host(&plain, &plain.client(), "127.0.0.1").await, Ok(200));
    let old = SelfSigned::new(|params| {
        params.subject_alt_names.clear();
        params.distinguished_name.push(DnType::CommonName, "hub.example");
    });
    assert_eq!(call_host(&old, &old.client(), "hub.example").await, Ok(200));
    let other = TransportError::Certificate(CertificateFault::NameMismatch);
    assert_eq!(call_host(&old, &old.client(), "example").await, Err(other));
}

#[tokio::test]
async fn it_says_what_is_wrong_with_a_certificate() {
    let trusted = SelfSigned::new(|_| {});
    for (self_signed, client, fault) in [
        (SelfSigned::new(|_| {}), trusted.client(), CertificateFault::UnknownIssuer),
        (SelfSigned::new(|_| {}), client(), CertificateFault::UnknownIssuer),
    ] {
        assert_eq!(
            call_host(&self_signed, &client, "127.0.0.1").await,
            Err(TransportError::Certificate(fault))
        );
    }
    for (self_signed, fault) in [
        (SelfSigned::new(|params| params.not_after = date_time_ymd(2001, 1, 1)), CertificateFault::Expired),
        (
            SelfSigned::new(|params| params.not_before = date_time_ymd(4000, 1, 1)),
            CertificateFault::NotYetValid,
        ),
    ] {
        assert_eq!(
            call_host(&self_signed, &self_signed.client(), "127.0.0.1").await,
            Err(TransportError::Certificate(fault))
        );
    }
    let other = TransportError::Certificate(CertificateFault::NameMismatch);
    assert_eq!(call_host(&trusted, &trusted.client(), "other.example").await, Err(other));
}

/// How a client reacts to a certificate that rustls would not accept in the settings of a server.
async fn call_with_unusable(certificate: Vec<u8>, key: KeyPair) -> Result<u16, TransportError> {
    let key = aws_lc_rs::sign::any_supported_type(&key.into()).unwrap();
    let unchecked = CertifiedKey::new(vec![certificate.into()], key);
    let mut server = SelfSigned::new(|_| {});
    server.config.cert_resolver = Arc::new(SingleCertAndKey::from(unchecked));

    call_host(&server, &server.client(), "127.0.0.1").await
}

#[tokio::test]
async fn a_certificate_of_version_1_is_refused_for_its_version_and_not_its_issuer() {
    const VERSION_3: [u8; 5] = [0xa0, 0x03, 0x02, 0x01, 0x02];

    // rcgen makes only version 3. The version is checked before the signature, which this change breaks.
    let key = KeyPair::generate().unwrap();
    let mut certificate = CertificateParams::default().self_signed(&key).unwrap().der().to_vec();
    let field = certificate.windows(VERSION_3.len()).position(|bytes| bytes == VERSION_3).unwrap();
    certificate[field + VERSION_3.len() - 1] = 0;

    let fault = TransportError::Certificate(CertificateFault::UnsupportedVersion);
    assert_eq!(call_with_unusable(certificate, key).await, Err(fault));
}

#[tokio::test]
async fn a_certificate_with_an_unknown_critical_extension_is_refused_as_invalid() {
    let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, 99], vec![0x05, 0x00]);
    extension.set_criticality(true);
    let mut params = CertificateParams::default();
    params.custom_extensions.push(extension);

    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap().der().to_vec();

    let fault = TransportError::Certificate(CertificateFault::Invalid);
    assert_eq!(call_with_unusable(certificate, key).await, Err(fault));
}

#[tokio::test]
async fn a_target_that_demands_a_client_certificate_gets_the_one_that_the_files_hold_now() {
    let server = SelfSigned::new(|_| {});
    let folder = tempfile::tempdir().unwrap();
    let [ca_file, certificate, key] = ["ca", "certificate", "key"].map(|name| folder.path().join(name));
    std::fs::write(&ca_file, &server.pem).unwrap();

    // Writes a new certificate, and returns a server that trusts no other.
    let renew = || {
        let issued = rcgen::generate_simple_self_signed(["hub".to_owned()]).unwrap();
        std::fs::write(&certificate, issued.cert.pem()).unwrap();
        std::fs::write(&key, issued.signing_key.serialize_pem()).unwrap();

        let mut roots = rustls::RootCertStore::empty();
        roots.add(issued.cert.der().clone()).unwrap();
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier =
            rustls::server::WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier.build().unwrap())
            .with_cert_resolver(server.config.cert_resolver.clone());
        SelfSigned { pem: server.pem.clone(), config }
    };
    let first = renew();
    let files = hub_tls::Files { certificate: certificate.clone(), key: key.clone(), authorities: None };
    let options = Options { ca_file: Some(ca_file), client_certificate: Some(files), ..Options::default() };
    let client = options.build(with_loopback(), Arc::new(FixedResolver(None))).unwrap();

    assert!(call_host(&first, &server.client(), "127.0.0.1").await.is_err());
    call_host(&first, &client, "127.0.0.1").await.unwrap();

    let second = renew();
    call_host(&second, &client, "127.0.0.1").await.unwrap();

    std::fs::write(&key, "half written").unwrap();
    call_host(&second, &client, "127.0.0.1").await.unwrap();
}

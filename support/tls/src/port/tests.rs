//! Real connections on loopback: who is accepted, plain text and TLS on one port, and files that change.

use std::path::Path;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::{PemError, explain, is_silent_close};

/// An authority that issues certificates into a folder.
struct Authority(Issuer<'static, KeyPair>, String);

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        Self(Issuer::new(params, key), pem)
    }

    /// Writes a new certificate, its key and this authority.
    fn issue(&self, folder: &Path) -> Files {
        self.issue_with(folder, |_| {})
    }

    fn issue_with(&self, folder: &Path, change: impl FnOnce(&mut CertificateParams)) -> Files {
        let key = KeyPair::generate().unwrap();
        let mut certificate = CertificateParams::new(vec!["elsewhere".to_owned()]).unwrap();
        change(&mut certificate);
        let certificate = certificate.signed_by(&key, &self.0).unwrap().pem();
        let write = |name: &str, text: &str| {
            let path = folder.join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        Files {
            certificate: write("node.pem", &certificate),
            key: write("node.key", &key.serialize_pem()),
            authorities: Some(write("authority.pem", &self.1)),
        }
    }

    fn node(&self, mode: Mode) -> Tls {
        let folder = tempfile::tempdir().unwrap();
        Tls::open(mode, PortKind::Peers, self.issue(folder.path())).unwrap()
    }
}

/// Opens one connection, sends a byte each way, and returns both ends.
async fn connect_pair(caller: &Tls, called: &Tls) -> (io::Result<Stream>, io::Result<Stream>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let calls = async {
        let mut stream = caller.connect(TcpStream::connect(address).await?).await?;
        stream.write_all(b"?").await?;
        stream.flush().await?;
        stream.read_u8().await?;
        Ok(stream)
    };
    let answers = async {
        let mut stream = called.accept(listener.accept().await?.0).await?;
        stream.read_u8().await?;
        stream.write_all(b"!").await?;
        stream.flush().await?;
        Ok(stream)
    };
    tokio::join!(calls, answers)
}

#[tokio::test]
async fn nodes_of_one_authority_meet_under_any_name() {
    let authority = Authority::new();
    let (called, accepted) = connect_pair(&authority.node(Mode::Require), &authority.node(Mode::Allow)).await;
    let called = called.unwrap();
    let accepted = accepted.unwrap();
    assert_eq!((called.protocol(), accepted.protocol()), (WireProtocol::Tls, WireProtocol::Tls));
    let binding = called.channel_binding().unwrap();
    assert!(binding.len() == 32 && binding == accepted.channel_binding().unwrap());
}

#[tokio::test]
async fn another_authority_is_refused_and_both_sides_say_why() {
    let ours = Authority::new().node(Mode::Allow);
    let theirs = Authority::new().node(Mode::Allow);
    let (called, accepted) = connect_pair(&ours, &theirs).await;
    let called = called.unwrap_err();
    let accepted = accepted.unwrap_err();
    assert!(!is_silent_close(&called), "{called:?}");
    assert!(explain(&called).unwrap().contains("was not issued by"), "{called:?}");
    assert!(explain(&accepted).unwrap().contains("was not issued by"), "{accepted:?}");
}

#[tokio::test]
async fn plain_text_is_told_from_tls_on_one_port() {
    let authority = Authority::new();
    for (port, text) in [(authority.node(Mode::Allow), "MHP\x01"), (Tls::default(), "\x16\x03\x01")] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(text.as_bytes()).await.unwrap();
        let mut stream = port.accept(listener.accept().await.unwrap().0).await.unwrap();
        assert_eq!(stream.protocol(), WireProtocol::Plain);
        let mut begin = vec![0; text.len()];
        stream.read_exact(&mut begin).await.unwrap();
        assert_eq!(begin, text.as_bytes(), "no byte is consumed");
    }
}

#[tokio::test]
async fn one_that_speaks_no_tls_ends_the_connection_without_a_word() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let older = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_exact(&mut [0; 93]).await.unwrap();
    };
    let node = Authority::new().node(Mode::Allow);
    let calls = async { node.connect(TcpStream::connect(address).await.unwrap()).await.unwrap_err() };
    let (error, ()) = tokio::join!(calls, older);
    assert!(is_silent_close(&error), "{error:?}");
}

#[tokio::test]
async fn a_reload_uses_valid_files_and_reports_invalid_ones_once() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let other = Authority::new();
    let files = authority.issue(folder.path());
    let node = Tls::open(Mode::Require, PortKind::Peers, files.clone()).unwrap();
    assert!(node.reload().is_none());

    std::fs::write(&files.key, KeyPair::generate().unwrap().serialize_pem()).unwrap();
    assert!(node.reload().is_none(), "the certificate may follow");
    let refused = node.reload().unwrap().unwrap_err();
    assert_eq!(refused.setting, "key_file");
    assert!(refused.to_string().contains("does not belong to the certificate"), "{refused}");
    assert!(node.reload().is_none());
    std::fs::remove_file(&files.certificate).unwrap();
    assert!(node.reload().is_none());
    assert_eq!(node.reload().unwrap().unwrap_err().setting, "cert_file");
    // Nodes with certificates of the old authority still connect.
    connect_pair(&node, &authority.node(Mode::Require)).await.0.unwrap();

    other.issue(folder.path());
    node.reload().unwrap().unwrap();
    connect_pair(&node, &other.node(Mode::Require)).await.0.unwrap();
    connect_pair(&node, &authority.node(Mode::Require)).await.0.unwrap_err();
}

#[test]
fn a_certificate_that_others_refuse_does_not_replace_a_good_one() {
    type Change = fn(&mut CertificateParams);
    let cases: [(Change, _); 3] = [
        (|params| params.not_after = rcgen::date_time_ymd(2020, 1, 1), "has expired"),
        (|params| params.not_before = rcgen::date_time_ymd(4000, 1, 1), "is not valid yet"),
        (|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth], "is not valid for"),
    ];
    for kind in [PortKind::Peers, PortKind::Clients] {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new();
        let port = Tls::open(Mode::Require, kind, authority.issue(folder.path())).unwrap();
        assert!(port.certificate_error().is_none());
        for (change, reason) in cases {
            let files = authority.issue_with(folder.path(), change);
            assert!(port.reload().is_none(), "{reason}");
            let refused = port.reload().unwrap().unwrap_err();
            assert!(refused.setting == "cert_file" && refused.to_string().contains(reason), "{refused}");
            assert!(port.reload().is_none() && port.certificate_error().is_none(), "the good one stays");
            // A node that starts with it serves those who accept it.
            let started = Tls::open(Mode::Require, kind, files).unwrap();
            assert!(started.certificate_error().unwrap().to_string().contains(reason));
        }
        authority.issue(folder.path());
        port.reload().unwrap().unwrap();
    }
}

#[test]
fn a_certificate_that_expires_while_it_is_in_use_is_refused_from_then_on() {
    let year = |year: u64| UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
    for kind in [PortKind::Peers, PortKind::Clients] {
        let folder = tempfile::tempdir().unwrap();
        let files = Authority::new()
            .issue_with(folder.path(), |params| params.not_after = rcgen::date_time_ymd(3000, 1, 1));
        let port = Tls::open(Mode::Require, kind, files).unwrap();
        assert!(port.certificate_error_at(year(2990)).is_none());
        assert!(port.certificate_error_at(year(3010)).unwrap().to_string().ends_with("it has expired"));
    }
}

#[test]
fn a_certificate_without_its_key_is_not_in_use_until_the_key_follows() {
    let folder = tempfile::tempdir().unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let files = authority.issue(folder.path());
    let renewed = authority.issue(elsewhere.path());
    let port = Tls::open(Mode::Require, PortKind::Peers, files.clone()).unwrap();
    let old = port.chain();
    std::fs::copy(&renewed.certificate, &files.certificate).unwrap();
    assert!(port.reload().is_none() && port.reload_error().is_none(), "the key may be on its way");
    for _ in 0..3 {
        port.reload();
        assert!(port.reload_error().unwrap().starts_with("key_file: "));
        assert_eq!(port.chain(), old);
    }
    std::fs::copy(&renewed.key, &files.key).unwrap();
    port.reload().unwrap().unwrap();
    assert!(port.reload_error().is_none() && port.chain() != old);
}

#[test]
fn a_certificate_of_another_authority_does_not_replace_a_good_one() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let files = authority.issue(folder.path());
    let node = Tls::open(Mode::Require, PortKind::Peers, files.clone()).unwrap();
    Authority::new().issue(folder.path());
    std::fs::write(files.authorities.unwrap(), &authority.1).unwrap();
    assert!(node.reload().is_none());
    let refused = node.reload().unwrap().unwrap_err().to_string();
    assert!(refused.contains("was not issued by an authority that this node trusts"), "{refused}");
}

#[test]
fn each_unfit_file_is_named_at_the_start() {
    let folder = tempfile::tempdir().unwrap();
    let files = Authority::new().issue(folder.path());
    let open = |files: Files| Tls::open(Mode::Allow, PortKind::Peers, files).unwrap_err();
    let swapped = open(Files { certificate: files.key.clone(), ..files.clone() });
    assert!(matches!(swapped.cause, crate::Cause::Pem(PemError::NoCertificate)), "{swapped}");
    let swapped = open(Files { authorities: Some(files.key.clone()), ..files.clone() });
    assert_eq!(swapped.setting, "ca_file");
    let absent = open(Files { key: folder.path().join("absent"), ..files });
    assert!(absent.setting == "key_file" && absent.to_string().contains("absent"), "{absent}");
}

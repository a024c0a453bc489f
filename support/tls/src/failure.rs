//! Why a TLS connection failed, in words that say whose certificate is at fault.

use std::io::{self, ErrorKind};

use rustls::{AlertDescription, CertificateError, Error};

fn rustls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// Whether the peer closed the connection silently, as one without TLS does. A peer with TLS says why it
/// refuses, and one that is down accepts no connection at all.
#[must_use]
pub fn is_silent_close(error: &io::Error) -> bool {
    let ended = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
    rustls_error(error).is_none() && ended.contains(&error.kind())
}

/// Whether the connection failed because one side does not accept the other's certificate.
#[must_use]
pub fn is_certificate_fault(error: &io::Error) -> bool {
    rustls_error(error).is_some_and(|error| {
        matches!(error, Error::InvalidCertificate(_) | Error::NoCertificatesPresented)
            || own_certificate_problem(error).is_some()
    })
}

/// Why a certificate is refused; `None` for any other error.
pub(super) const fn certificate_problem(error: &Error) -> Option<&'static str> {
    Some(match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "was not issued by an authority that this node trusts"
        }
        Error::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            "has expired"
        }
        Error::InvalidCertificate(
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. },
        ) => "is not valid yet; compare the clocks",
        Error::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
        ) => "is not valid for both servers and clients, as a node's must be",
        Error::NoCertificatesPresented => "is missing",
        _ => return None,
    })
}

/// Why the peer refuses this node's certificate; `None` for any other error.
const fn own_certificate_problem(error: &Error) -> Option<&'static str> {
    let Error::AlertReceived(alert) = error else { return None };
    Some(match alert {
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "was not issued by an authority that the peer trusts"
        }
        AlertDescription::CertificateExpired => "has expired, or is not valid yet",
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown => "is not suitable",
        AlertDescription::CertificateRequired => "is missing",
        _ => return None,
    })
}

/// What is wrong with either certificate, if that is why the connection failed.
#[must_use]
pub fn explain(error: &io::Error) -> Option<String> {
    let error = rustls_error(error)?;
    if let Some(problem) = certificate_problem(error) {
        return Some(format!("the peer's certificate {problem}"));
    }
    Some(match own_certificate_problem(error) {
        Some(problem) => format!("the peer rejects this node's certificate: it {problem}"),
        None => format!("the TLS handshake failed: {error}"),
    })
}

/// How to make a certificate that every client accepts.
const CERTIFICATE_HINT: &str = "this client accepts only a server certificate that names its host and is not marked as an authority's; \
     make one with `openssl req -x509 -newkey rsa:2048 -nodes -days 825 -keyout server.key -out server.pem -subj /CN=HOST \
     -addext subjectAltName=DNS:HOST -addext basicConstraints=critical,CA:FALSE`";

/// What to do if a client that does not use [`trust`](super::trust()) refuses a server's certificate as
/// `openssl req -x509` makes it by default. `error` is the text of its error, because such clients hand on no
/// more; `None` if it is about anything else.
#[must_use]
pub fn certificate_hint(error: &str) -> Option<&'static str> {
    let flaws = ["CaUsedAsEndEntity", "is not valid for any names"];
    flaws.iter().any(|problem| error.contains(problem)).then_some(CERTIFICATE_HINT)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use rustls::RootCertStore;
    use rustls::client::WebPkiServerVerifier;
    use rustls::client::danger::ServerCertVerifier;
    use rustls::crypto::aws_lc_rs;
    use rustls::pki_types::{ServerName, UnixTime};

    use super::*;

    /// What a strict client says about a server whose own certificate it trusts.
    fn strictly(change: impl FnOnce(&mut CertificateParams)) -> Result<(), String> {
        let mut params = CertificateParams::new(vec!["hub".to_owned()]).unwrap();
        change(&mut params);
        let own = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(own.der().clone()).unwrap();
        let provider = Arc::new(aws_lc_rs::default_provider());
        let strict = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
        let name = ServerName::try_from("hub").unwrap();
        let verified = strict.verify_server_cert(own.der(), &[], &name, &[], UnixTime::now());
        verified.map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn a_certificate_that_strict_clients_refuse_comes_with_advice() {
        strictly(|params| params.is_ca = IsCa::ExplicitNoCa).unwrap();
        let marked = strictly(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)).unwrap_err();
        let nameless = strictly(|params| {
            params.is_ca = IsCa::ExplicitNoCa;
            params.subject_alt_names.clear();
        });
        for error in [marked, nameless.unwrap_err()] {
            assert!(certificate_hint(&error).is_some_and(|advice| advice.contains("CA:FALSE")), "{error}");
        }
        let expired = strictly(|params| params.not_after = rcgen::date_time_ymd(2020, 1, 1)).unwrap_err();
        assert_eq!(certificate_hint(&expired), None, "{expired}");
    }

    #[test]
    fn only_silence_means_that_tls_is_not_spoken() {
        assert!(is_silent_close(&ErrorKind::UnexpectedEof.into()));
        assert!(is_silent_close(&ErrorKind::ConnectionReset.into()));
        for other in [
            ErrorKind::ConnectionRefused.into(),
            ErrorKind::TimedOut.into(),
            io::Error::new(ErrorKind::InvalidData, Error::AlertReceived(AlertDescription::UnknownCA)),
            io::Error::new(
                ErrorKind::InvalidData,
                Error::InvalidCertificate(CertificateError::UnknownIssuer),
            ),
        ] {
            assert!(!is_silent_close(&other), "{other}");
        }
    }

    #[test]
    fn a_fault_of_either_certificate_differs_from_other_failures_of_tls() {
        let is_fault = |error: Error| is_certificate_fault(&io::Error::new(ErrorKind::InvalidData, error));
        assert!(is_fault(Error::InvalidCertificate(CertificateError::BadEncoding)));
        assert!(is_fault(Error::AlertReceived(AlertDescription::UnknownCA)));
        assert!(!is_fault(Error::AlertReceived(AlertDescription::ProtocolVersion)));
        assert!(!is_certificate_fault(&ErrorKind::UnexpectedEof.into()));
    }

    #[test]
    fn it_says_whose_certificate_is_at_fault() {
        let explained = |error: Error| explain(&io::Error::new(ErrorKind::InvalidData, error)).unwrap();
        let theirs = explained(Error::InvalidCertificate(CertificateError::UnknownIssuer));
        assert!(theirs.starts_with("the peer's certificate"), "{theirs}");
        let ours = explained(Error::AlertReceived(AlertDescription::UnknownCA));
        assert!(ours.contains("rejects this node's certificate"), "{ours}");
        assert_eq!(explain(&ErrorKind::UnexpectedEof.into()), None);
    }
}

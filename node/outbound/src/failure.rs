//! Why there was no response, sorted into the domain's classes.

use std::error::Error;
use std::io;
use std::sync::Arc;

use hub_core::delivery::{CertificateFault, TransportError};
use hub_core::error::find_cause;
use hyper::http::{Extensions, StatusCode};
use hyper_util::client::legacy;
use rustix::io::Errno;
use rustls::{CertificateError, OtherError};

use super::connector::ConnectionInfo;
use super::{ResolveError, SendState};

/// The client could not be built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The file of certificate authorities cannot be read.
    #[error("file of certificate authorities cannot be read")]
    File(#[source] io::Error),
    /// The file holds no usable authorities.
    #[error("certificate authorities cannot be used")]
    Authorities(#[from] hub_tls::TrustError),
    /// The files hold no certificate with its key.
    #[error("client certificate cannot be used")]
    ClientCertificate(#[from] hub_tls::FileError),
}

/// Why no connection was made.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectFailure {
    #[error("host name was not resolved")]
    Resolve(#[from] ResolveError),
    #[error("address is not allowed")]
    Forbidden,
    #[error("url has no host")]
    NoHost,
    #[error("connection failed")]
    Connect(#[source] io::Error),
    #[error("connection was not made in time")]
    Timeout,
    #[error("connection to the proxy failed")]
    Proxy(#[source] Box<dyn Error + Send + Sync>),
    #[error("proxy responded with {0}")]
    Tunnel(StatusCode),
    #[error("tls handshake failed")]
    Tls(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl ConnectFailure {
    /// The failure to report after one address of a name has failed with `self` and another with `next`. A
    /// machine without IPv6 cannot use some addresses, whatever the target does: that does not excuse a
    /// target that failed at the others.
    pub(super) fn combine(self, next: Self) -> Self {
        let keep_first = next.class() == TransportError::Local && !matches!(self, Self::Forbidden);
        if keep_first { self } else { next }
    }

    pub(super) fn class(&self) -> TransportError {
        match self {
            Self::Resolve(ResolveError::NotFound) | Self::NoHost => TransportError::NameNotFound,
            Self::Resolve(ResolveError::Unavailable(_)) => TransportError::Local,
            Self::Forbidden => TransportError::Blocked,
            Self::Connect(error) if is_local_error(error) => TransportError::Local,
            Self::Connect(_) => TransportError::Connect,
            Self::Timeout => TransportError::ConnectTimeout,
            Self::Proxy(_) => TransportError::ProxyUnreachable,
            Self::Tunnel(StatusCode::GATEWAY_TIMEOUT) => TransportError::ConnectTimeout,
            // Proxies report a target that is down with 500, 502 or 503.
            Self::Tunnel(status) if status.is_server_error() => TransportError::Connect,
            Self::Tunnel(_) => TransportError::ProxyRefused,
            Self::Tls(error) => {
                certificate_fault(&**error).map_or(TransportError::Tls, TransportError::Certificate)
            }
        }
    }
}

/// Errors of this machine, not of the target: out of file descriptors, buffers, memory or local ports.
fn is_local_error(error: &io::Error) -> bool {
    let local_errors = [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM, Errno::ADDRNOTAVAIL];
    error.raw_os_error().is_some_and(|code| local_errors.iter().any(|errno| errno.raw_os_error() == code))
}

/// What is wrong with the target's certificate, if that is why the handshake failed.
fn certificate_fault(error: &(dyn Error + 'static)) -> Option<CertificateFault> {
    // I/O errors do not return the error that they carry from `source`.
    if let Some(carried) = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        return certificate_fault(carried);
    }
    let Some(rustls::Error::InvalidCertificate(fault)) = error.downcast_ref() else { return None };
    Some(match fault {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => CertificateFault::UnknownIssuer,
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            CertificateFault::NameMismatch
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => CertificateFault::Expired,
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            CertificateFault::NotYetValid
        }
        CertificateError::Other(OtherError(cause)) => match cause.downcast_ref() {
            // A self-signed certificate that is not trusted fails this check before its issuer is looked up.
            Some(webpki::Error::CaUsedAsEndEntity) => CertificateFault::UnknownIssuer,
            Some(webpki::Error::UnsupportedCertVersion) => CertificateFault::UnsupportedVersion,
            _ => CertificateFault::Invalid,
        },
        _ => CertificateFault::Invalid,
    })
}

/// What follows from an error of the HTTP client.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Disposition {
    /// The target has certainly not processed the request: it says so, or an HTTP/2 connection ended before
    /// it took the request.
    Unprocessed,
    /// The connection ended for reasons of its own: the request may be sent again on a new one.
    Retry,
    /// The response breaks a rule of HTTP/2, such as a header name in upper case, and nothing of it can be
    /// read. HTTP/1.1 is more tolerant.
    InvalidHttp2,
    /// The target answered with this status. The rest of the head is malformed.
    StatusOnly(u16),
    /// There is no response.
    Failed(TransportError),
}

pub(super) fn classify(error: &legacy::Error, send_state: &SendState, may_be_http2: bool) -> Disposition {
    if let Some(failure) = find_cause::<ConnectFailure>(error) {
        return Disposition::Failed(failure.class());
    }
    // This comes first, because asking whether the request has left holds it back for good.
    if may_be_http2 && is_unprocessed(error) {
        return Disposition::Unprocessed;
    }
    if error.is_connect() || !send_state.maybe_sent() {
        // The connection broke before anything of the request was written to it.
        return Disposition::Failed(TransportError::Connect);
    }
    let Some(connected) = error.connect_info() else { return Disposition::Failed(TransportError::Broken) };
    let mut extensions = Extensions::new();
    connected.get_extras(&mut extensions);
    let Some(info) = extensions.get::<Arc<ConnectionInfo>>() else {
        return Disposition::Failed(TransportError::Broken);
    };
    if connected.is_negotiated_h2() {
        return classify_http2(error, info);
    }
    match info.status() {
        _ if info.is_reused() && info.is_silent() => Disposition::Retry,
        Some(status) if find_cause::<hyper::Error>(error).is_some_and(hyper::Error::is_parse) => {
            Disposition::StatusOnly(status)
        }
        _ => Disposition::Failed(TransportError::Broken),
    }
}

/// Whether the error proves that the target has not processed the request.
fn is_unprocessed(error: &legacy::Error) -> bool {
    // No connection took it. Requests share a new HTTP/2 connection, which can end while some of them still
    // wait for it.
    let Some(connected) = error.connect_info() else { return true };
    if !connected.is_negotiated_h2() {
        return false;
    }
    match find_cause::<h2::Error>(error) {
        // A `GOAWAY` fails only the streams after the last one that it accepts, whatever its reason.
        Some(error) if error.is_remote() => {
            error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM)
        }
        Some(_) => false,
        // It was still in the queue of the connection.
        None => find_cause::<hyper::Error>(error).is_some_and(hyper::Error::is_canceled),
    }
}

fn classify_http2(error: &legacy::Error, info: &ConnectionInfo) -> Disposition {
    let is_closed = match find_cause::<h2::Error>(error) {
        Some(error) if error.is_go_away() && error.reason() == Some(h2::Reason::NO_ERROR) => true,
        Some(error) if error.is_library() => return Disposition::InvalidHttp2,
        Some(error) if error.is_reset() => false,
        // When a connection ends, the library drops the request that waits for a free stream, and reports
        // that as a user error. The head of that request may have left.
        None if find_cause::<hyper::Error>(error).is_some_and(hyper::Error::is_user) => true,
        _ => info.is_reused(),
    };
    if is_closed { Disposition::Retry } else { Disposition::Failed(TransportError::Broken) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_out_of_files_is_our_fault() {
        let out_of_files = io::Error::from_raw_os_error(Errno::MFILE.raw_os_error());
        assert_eq!(ConnectFailure::Connect(out_of_files).class(), TransportError::Local);
        let refused = io::Error::from_raw_os_error(Errno::CONNREFUSED.raw_os_error());
        assert_eq!(ConnectFailure::Connect(refused).class(), TransportError::Connect);
    }

    #[test]
    fn a_machine_without_ipv6_excuses_no_target_that_failed_at_another_address() {
        let failed =
            |errno: Errno| ConnectFailure::Connect(io::Error::from_raw_os_error(errno.raw_os_error()));
        let after = |first: ConnectFailure| first.combine(failed(Errno::ADDRNOTAVAIL)).class();
        assert_eq!(after(failed(Errno::CONNREFUSED)), TransportError::Connect);
        assert_eq!(after(ConnectFailure::Timeout), TransportError::ConnectTimeout);
        assert_eq!(after(ConnectFailure::Forbidden), TransportError::Local);
    }

    #[test]
    fn a_name_server_that_is_down_is_our_fault_and_a_missing_name_is_not() {
        let down = ResolveError::Unavailable(Arc::new(io::Error::other("down")));
        assert_eq!(ConnectFailure::Resolve(down).class(), TransportError::Local);
        assert_eq!(ConnectFailure::Resolve(ResolveError::NotFound).class(), TransportError::NameNotFound);
    }
}

//! Encryption of the hub's own ports: certificates from files that may change at any time, and plain and
//! encrypted connections on one port.

mod client_certificate;
mod configs;
mod failure;
mod files;
mod mode;
mod pem;
mod port;
mod stream;
mod trust;

pub use client_certificate::ClientCertificate;
pub use configs::PortKind;
pub use failure::{certificate_hint, explain, is_certificate_fault, is_silent_close};
pub use files::{Cause, FileError, Files};
pub use mode::{Mode, WireProtocol};
pub use pem::{PemError, authorities, certificates, private_key, private_key_pem};
pub use port::Tls;
pub use stream::{ChannelBinding, Stream};
pub use trust::{TrustError, public_authorities, system_authorities, trust};

//! Encryption of the hub's own ports: certificates from files that may change at any time, and plain and encrypted
//! connections on one port.

mod configs;
mod failure;
mod files;
mod mode;
mod pem;
mod port;
mod stream;
mod trust;

pub use configs::Purpose;
pub use failure::{advice, explain, is_unspoken};
pub use files::{Cause, FileError, Files};
pub use mode::{Mode, Spoken};
pub use pem::{PemError, authorities, certificates, key_text, private_key};
pub use port::Tls;
pub use stream::{Binding, Stream};
pub use trust::{TrustError, trust};

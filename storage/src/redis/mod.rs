//! The shared cache on Redis, and a projection of breakers for other programs. Everything in it may vanish at
//! any time. While it does not answer, this node decides by itself.

mod breaker_projection;
mod client;
mod endpoint;
mod error;
#[cfg(feature = "suite")]
pub mod internals;
mod options;
mod probe;
mod router;
mod service;
mod status;

pub use breaker_projection::RedisBreakerProjection;
pub use endpoint::{Endpoint, EndpointError};
pub use error::ClientError;
pub use options::{Options, Ports};
pub use probe::{Report, probe};
pub use service::{Handle, Service};
pub use status::{CacheMode, CacheStats};

//! An embedded store without other nodes.

use std::sync::Arc;

use hub_core::port::{Clock, NoReplicas, Replicator};

use super::SequentialIds;
use crate::sqlite::{Command, Feed, Reader, Reply, StorePorts};

/// The ports of an embedded store that is alone.
#[must_use]
pub fn store_ports(
    replicator: Arc<dyn Replicator<Command, Reply>>,
    reader: Reader,
    feed: Arc<Feed>,
    clock: Arc<dyn Clock>,
) -> StorePorts {
    StorePorts {
        replicator,
        reader,
        feed,
        clock,
        ids: Arc::new(SequentialIds::default()),
        purgeable_log_bytes: Arc::new(|| 0),
        replicas: Arc::new(NoReplicas),
    }
}

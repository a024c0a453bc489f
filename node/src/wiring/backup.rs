//! Creates the source of backups from the parts of a node.

use std::path::Path;
use std::sync::Arc;

use hub_core::port::Backups;
use hub_raft::Transport;

use super::groups::Groups;
use crate::backup::{BackupPorts, BackupSource};
use crate::bootstrap::join_client::VERSION;
use crate::context::NodeContext;
use crate::database::url_of;

/// Takes backups of this node, whose data is in `folder`.
pub(super) fn source(
    context: &NodeContext,
    transport: &Transport,
    groups: &Groups,
    folder: &Path,
) -> Arc<dyn Backups> {
    Arc::new(BackupSource::new(BackupPorts {
        control: groups.control.clone(),
        messages: groups.messages.group.clone(),
        database: context.config.postgres.url.as_ref().map(url_of),
        state: groups.state.clone(),
        folder: folder.to_owned(),
        limit: context.settings.select(|config| config.messages.disk_limit()),
        generation: transport.generation(),
        version: VERSION,
        clock: context.dyn_clock(),
    }))
}

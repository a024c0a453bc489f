//! `serve`: runs one node.

use hub_devtools::dev_cluster::PARENT_PID;
use hub_node::config::ServeFlags;
use hub_node::telemetry;
use rustix::process::{Pid, getppid};

use super::config;
use crate::Failure;

/// Run one node.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    flags: ServeFlags,
}

pub(crate) fn run(args: Args) -> Result<(), Failure> {
    exit_with_parent()?;
    let inputs = args.flags.inputs();
    let loaded = config::load_from(&inputs)?;
    let format = loaded.config.log.format;
    hub_node::serve::run(inputs, loaded, args.flags.rejoin).map_err(|error| {
        // If the log is JSON, its last line has to be JSON, too.
        if format.is_json() && telemetry::log_fatal(&error) {
            return Failure::Reported(Failure::Node(error).exit());
        }
        Failure::Node(error)
    })
}

/// Makes a node that `dev` or `bench` started end with that process, however the process ends.
fn exit_with_parent() -> Result<(), Failure> {
    let Ok(parent) = std::env::var(PARENT_PID) else { return Ok(()) };
    let parent = parent.parse().ok().and_then(Pid::from_raw);
    let parent = parent.ok_or_else(|| Failure::Usage(format!("{PARENT_PID} is not a PID")))?;
    hub_platform::kill_with_parent().map_err(Failure::failed)?;
    // It may have ended before this was set.
    if getppid() == Some(parent) {
        Ok(())
    } else {
        Err(Failure::failed(anyhow::anyhow!("the process that started this node has ended")))
    }
}

//! `schedules`: sends messages at fixed times.

mod patch;
mod show;

use clap::Subcommand;
use clap_complete::ArgValueCompleter;
use hub_core::id::ScheduleName;
use message_hub_client::Call;

use self::patch::{MessageArgs, TimingArgs, patch};
pub(crate) use self::show::print_warnings;
use self::show::{FIRED, LIST, show};
use crate::args::ClientArgs;
use crate::pages::PageArgs;
use crate::{Failure, completers, output, owners};

const BASE: &str = "/api/v1/schedules";

/// Send messages at fixed times.
#[derive(Debug, clap::Args)]
#[command(after_help = "To see earlier runs: message-hub messages list --correlation-id schedule:NAME")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a schedule, or change what you name.
    ///
    /// With the scope messages:admin, these values override those of a manifest and of the service itself,
    /// until you give them back with `schedules unset`.
    #[command(
        after_help = "Example:\n  message-hub schedules set nightly --cron '30 2 * * *' --time-zone Europe/Berlin --target demo --type report"
    )]
    Set(Box<SetArgs>),
    /// Give back fields that you have set; those of a manifest or of the service apply again.
    Unset {
        #[command(flatten)]
        name: ScheduleArg,
        /// The fields; timing stands for --cron, --time-zone and --every.
        #[arg(required = true, value_name = "FIELD", value_parser = ["timing", "message", "overlap", "catch_up", "enabled"])]
        fields: Vec<String>,
    },
    /// List schedules.
    List(PageArgs),
    /// Show a schedule with its next five runs.
    Get(ScheduleArg),
    /// Send its message now.
    Run(ScheduleArg),
    /// Stop it from firing, until you enable it.
    Disable(ScheduleArg),
    /// Let it fire again.
    Enable(ScheduleArg),
    /// Delete a schedule.
    Delete {
        #[command(flatten)]
        name: ScheduleArg,
        /// Delete it without a question.
        #[arg(long, short = 'y')]
        yes: bool,
    },
}

#[derive(Debug, clap::Args)]
struct ScheduleArg {
    /// The schedule.
    #[arg(add = ArgValueCompleter::new(completers::schedules))]
    name: ScheduleName,
}

impl ScheduleArg {
    fn path(&self, rest: &str) -> String {
        format!("{BASE}/{}{rest}", self.name)
    }
}

#[derive(Debug, clap::Args)]
struct SetArgs {
    #[command(flatten)]
    name: ScheduleArg,
    #[command(flatten)]
    timing: TimingArgs,
    /// Check it and show its next runs, but store nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    message: MessageArgs,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();
    match args.command {
        Command::Set(set) => {
            let SetArgs { name, timing, dry_run, message } = *set;
            let path = name.path(if dry_run { "?dry_run=true" } else { "" });
            show(output, &client.send(Call::patch(path).json(patch(timing, message)?)).await?)?;
            if dry_run {
                output::note("dry run: nothing was stored");
            }
            Ok(())
        }
        Command::Unset { name, fields } => {
            let fields = fields.iter().map(|field| if field == "timing" { "cron" } else { field.as_str() });
            show(output, &client.send(Call::patch(name.path("")).json(owners::unset_patch(fields))).await?)
        }
        Command::List(page) => {
            let mut path = BASE.to_owned();
            page.push(&mut path);
            output.page(&client.send(Call::get(path)).await?.body, LIST)
        }
        Command::Get(name) => show(output, &client.send(Call::get(name.path(""))).await?),
        Command::Disable(name) => show(output, &client.send(Call::post(name.path("/disable"))).await?),
        Command::Enable(name) => show(output, &client.send(Call::post(name.path("/enable"))).await?),
        Command::Run(name) => output.item(&client.send(Call::post(name.path("/run"))).await?.body, FIRED),
        Command::Delete { name, yes } => {
            if !yes
                && output::can_prompt()
                && !output::confirm(&format!("Delete the schedule {}?", name.name))?
            {
                return Err(output::report_declined());
            }
            client.send(Call::delete(name.path(""))).await?;
            output::note(&format!("deleted {}. The messages of earlier runs are still delivered", name.name));
            Ok(())
        }
    }
}

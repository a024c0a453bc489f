//! What `bench` measures: its subcommands, and the job that follows from each.

use std::net::IpAddr;
use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use hub_devtools::bench::{
    BacklogOptions, FailoverOptions, Handler, IdempotencyKeys, IsolationOptions, Operation, SteadyOptions,
    TransactionsOptions,
};

use crate::commands::{cluster, dev};
use crate::{Failure, time_args};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Single messages.
    Messages {
        #[command(flatten)]
        load: LoadArgs,
        #[command(flatten)]
        content: ContentArgs,
        /// Reads each message once it is accepted.
        #[arg(long)]
        read_back: bool,
        /// How long the receiver takes for each message [default: no time].
        #[arg(long, value_parser = time_args::parse_duration, value_name = "DURATION")]
        handler_time: Option<Duration>,
        /// How many messages the receiver handles at a time, for all targets together. Without --rate, it
        /// gets a quarter more messages than it can take [default: any number].
        #[arg(long, requires = "handler_time", value_parser = clap::value_parser!(u16).range(1..), value_name = "N")]
        workers: Option<u16>,
    },
    /// Messages in batches.
    Batch {
        #[command(flatten)]
        args: PatternArgs,
        /// Messages per batch.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000), value_name = "N")]
        size: u16,
        /// Each client also receives and acks its batch.
        #[arg(long)]
        pull: bool,
    },
    /// Publications to a topic, whose subscribers are the targets; counts their copies.
    Topic(PatternArgs),
    /// Messages with ordering keys.
    Ordered {
        #[command(flatten)]
        args: PatternArgs,
        /// Ordering keys of each target.
        #[arg(long, default_value_t = 250, value_parser = clap::value_parser!(u32).range(1..), value_name = "N")]
        keys: u32,
    },
    /// Single messages, which consumers receive and acknowledge in batches.
    Pull(PatternArgs),
    /// Messages whose senders wait for the reply.
    Reply(PatternArgs),
    /// Registrations that change something.
    Control {
        #[command(flatten)]
        load: LoadArgs,
    },
    /// Reads of a service through all nodes.
    Reads {
        #[command(flatten)]
        load: LoadArgs,
        /// From each node's own view, without asking the leader.
        #[arg(long)]
        stale: bool,
    },
    /// Distributed transactions whose participants do nothing.
    Transactions(TransactionsArgs),
    /// Sagas of three steps whose participants do nothing; each client waits for the end.
    Sagas(PatternArgs),
    /// Builds up a backlog for paused services; measures accepting and listing on the way, then delivers it.
    Backlog {
        /// Messages to pile up.
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000), value_name = "N")]
        up_to: u64,
        /// Messages between probes.
        #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..), value_name = "N")]
        step: u64,
        /// Length of each probe.
        #[arg(long, default_value = "5s", value_parser = time_args::parse_duration, value_name = "DURATION")]
        probe: Duration,
        /// Parallel clients.
        #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=10_000), value_name = "N")]
        clients: u16,
        /// Approximate content size, in bytes.
        #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=3_000_000), value_name = "N")]
        content_bytes: u32,
        /// Services that get the messages, in turn.
        #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=1000), value_name = "N")]
        targets: u16,
        /// Stop waiting when nothing has arrived for this long.
        #[arg(long, default_value = "30s", value_parser = time_args::parse_duration, value_name = "DURATION")]
        quiet: Duration,
    },
    /// The same load with all targets healthy, and with one that hangs; measures the effect on the others.
    Isolation(IsolationArgs),
    /// Kills the leader again and again; measures the gap until the next committed write.
    Failover {
        /// Group to write to, and whose leader to kill; with --database-url, always that of `control`.
        #[arg(long, value_enum, default_value_t = cluster::Group::Control)]
        group: cluster::Group,
        /// Number of kills.
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=10_000), value_name = "N")]
        kills: u16,
        /// Freezes the leader first, as if its machine had lost power.
        #[arg(long)]
        freeze: bool,
        /// Time between the return of a killed node and the next kill.
        #[arg(long, default_value = "500ms", value_parser = time_args::parse_duration, value_name = "DURATION")]
        pause: Duration,
    },
}

impl Command {
    /// What the receiver does for each delivery.
    pub(crate) fn handler(&self) -> Handler {
        match self {
            Self::Messages { handler_time: Some(time), workers, .. } => {
                Handler { time: *time, workers: workers.map(usize::from) }
            }
            _ => Handler::default(),
        }
    }
}

/// How a delivery pattern is measured.
#[derive(Debug, clap::Args)]
pub(crate) struct PatternArgs {
    #[command(flatten)]
    load: LoadArgs,
    #[command(flatten)]
    content: ContentArgs,
}

impl PatternArgs {
    fn job(&self, operation: Operation) -> Result<(Job, usize, bool), Failure> {
        if self.content.deliver == Switch::Off {
            return Err(Failure::Usage(
                "this subject measures deliveries: leave out --deliver off".to_owned(),
            ));
        }
        steady_job(operation, &self.load, Some(&self.content))
    }
}

/// How isolation is measured.
#[derive(Debug, clap::Args)]
pub(crate) struct IsolationArgs {
    /// Services that get the messages, including the one that hangs.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(2..=1000), value_name = "N")]
    targets: u16,
    /// Parallel clients for each of them.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=1000), value_name = "N")]
    clients: u16,
    /// Requests a second, to all targets together.
    #[arg(long, default_value_t = 500.0, value_parser = dev::parse_rate, value_name = "PER_SECOND")]
    rate: f64,
    /// Rounds with all targets healthy, and as many with one that hangs; the median counts.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..), value_name = "N")]
    rounds: u8,
    /// Length of each round.
    #[arg(long, default_value = "10s", value_parser = time_args::parse_duration, value_name = "DURATION")]
    round: Duration,
    /// Approximate content size, in bytes.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=3_000_000), value_name = "N")]
    content_bytes: u32,
    /// Stop waiting when nothing has arrived for this long; longer than a breaker stays open.
    #[arg(long, default_value = "150s", value_parser = time_args::parse_duration, value_name = "DURATION")]
    quiet: Duration,
}

/// How transactions are measured.
#[derive(Debug, clap::Args)]
pub(crate) struct TransactionsArgs {
    #[command(flatten)]
    load: LoadArgs,
    /// Participants per transaction.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=64), value_name = "N")]
    branches: u16,
    /// Stop waiting when no participant has been called for this long.
    #[arg(long, default_value = "30s", value_parser = time_args::parse_duration, value_name = "DURATION")]
    quiet: Duration,
    /// Loses one commit on purpose, to test the check.
    #[arg(long, hide = true)]
    self_check_drop: bool,
}

/// The load.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Load")]
pub(crate) struct LoadArgs {
    /// Parallel clients.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=10_000), value_name = "N")]
    clients: u16,
    /// Length of the measurement.
    #[arg(long, default_value = "10s", value_parser = time_args::parse_duration, value_name = "DURATION")]
    duration: Duration,
    /// Warm-up, not counted.
    #[arg(long, default_value = "2s", value_parser = time_args::parse_duration, value_name = "DURATION")]
    warm_up: Duration,
    /// Requests a second, all clients together [default: as fast as answers come].
    #[arg(long, value_parser = dev::parse_rate, value_name = "PER_SECOND")]
    rate: Option<f64>,
}

/// The messages.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Messages")]
pub(crate) struct ContentArgs {
    /// Deliver while accepting.
    #[arg(long, value_enum, default_value_t = Switch::On)]
    deliver: Switch,
    /// The idempotency keys of the requests.
    #[arg(long, value_enum, default_value_t = KeyForm::Sdk, value_name = "FORM")]
    idempotency_keys: KeyForm,
    /// Approximate content size, in bytes.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=3_000_000), value_name = "N")]
    content_bytes: u32,
    /// Services that get the messages, in turn.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=1000), value_name = "N")]
    targets: u16,
    /// Stop waiting when nothing has arrived for this long.
    #[arg(long, default_value = "30s", value_parser = time_args::parse_duration, value_name = "DURATION")]
    quiet: Duration,
    /// Loses one arrival on purpose, to test the check.
    #[arg(long, hide = true)]
    self_check_drop: bool,
}

/// On or off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Switch {
    On,
    Off,
}

/// The form of idempotency keys.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum KeyForm {
    /// They begin with the time, like those of the SDKs.
    Sdk,
    /// Random UUIDs, also as correlation ids.
    Random,
    /// No keys.
    None,
}

impl From<KeyForm> for IdempotencyKeys {
    fn from(form: KeyForm) -> Self {
        match form {
            KeyForm::Sdk => Self::Sdk,
            KeyForm::Random => Self::Random,
            KeyForm::None => Self::None,
        }
    }
}

/// What to do once the nodes are up.
pub(crate) enum Job {
    Steady(SteadyOptions),
    Backlog(BacklogOptions),
    Failover(FailoverOptions),
    Isolation(IsolationOptions),
    Transactions(TransactionsOptions),
}

/// The job, the number of targets, and whether deliveries are on.
pub(crate) fn job(command: &Command, receiver: IpAddr) -> Result<(Job, usize, bool), Failure> {
    let (subject, load, content) = match command {
        Command::Messages { load, content, read_back, .. } => {
            let operation = if *read_back { Operation::ReadBack } else { Operation::Messages };
            // At full speed, the backlog of a few workers would take hours to deliver.
            let rate = load.rate.or_else(|| Some(1.25 * command.handler().capacity()?));
            return steady_job(operation, &LoadArgs { rate, ..*load }, Some(content));
        }
        Command::Batch { args, size, pull: true } => return args.job(Operation::PulledBatch((*size).into())),
        Command::Batch { args, size, pull: false } => {
            (Operation::Batch((*size).into()), &args.load, Some(&args.content))
        }
        Command::Topic(args) => return args.job(Operation::Topic),
        Command::Ordered { args, keys } => return args.job(Operation::Ordered { keys: *keys }),
        Command::Pull(args) => return args.job(Operation::Pull),
        Command::Sagas(args) => return args.job(Operation::Saga),
        Command::Reply(args) => return args.job(Operation::Reply),
        Command::Control { load } => (Operation::Control, load, None),
        Command::Reads { load, stale } => (Operation::Reads { stale: *stale }, load, None),
        Command::Transactions(args) => {
            let job = TransactionsOptions {
                clients: args.load.clients.into(),
                duration: args.load.duration,
                warm_up: args.load.warm_up,
                rate: args.load.rate,
                idle_timeout: args.quiet,
                lose_one: args.self_check_drop,
            };
            return Ok((Job::Transactions(job), args.branches.into(), true));
        }
        Command::Backlog { up_to, step, probe, clients, content_bytes, targets, quiet } => {
            let job = BacklogOptions {
                up_to: *up_to,
                step: *step,
                probe: *probe,
                clients: (*clients).into(),
                content_bytes: *content_bytes as usize,
                idle_timeout: *quiet,
            };
            return Ok((Job::Backlog(job), (*targets).into(), false));
        }
        Command::Isolation(args) => {
            let job = IsolationOptions {
                clients: usize::from(args.clients) * usize::from(args.targets),
                rate: args.rate,
                rounds: args.rounds.into(),
                round: args.round,
                content_bytes: args.content_bytes as usize,
                receiver,
                idle_timeout: args.quiet,
            };
            return Ok((Job::Isolation(job), usize::from(args.targets) - 1, true));
        }
        Command::Failover { group, kills, freeze, pause } => {
            let job = FailoverOptions {
                kills: (*kills).into(),
                control: *group == cluster::Group::Control,
                freeze: *freeze,
                kill_interval: *pause,
                idle_timeout: Duration::from_secs(60),
            };
            return Ok((Job::Failover(job), 1, true));
        }
    };
    steady_job(subject, load, content)
}

/// A load that stays the same.
fn steady_job(
    operation: Operation,
    load: &LoadArgs,
    content: Option<&ContentArgs>,
) -> Result<(Job, usize, bool), Failure> {
    let no_content = || (256, true, Duration::ZERO, false, 1);
    let (content_bytes, deliver, idle_timeout, lose_one, targets) =
        content.map_or_else(no_content, |content| {
            let deliver = content.deliver == Switch::On;
            (
                content.content_bytes as usize,
                deliver,
                content.quiet,
                content.self_check_drop,
                content.targets.into(),
            )
        });
    if lose_one && !deliver {
        return Err(Failure::Usage("--self-check-drop needs deliveries".to_owned()));
    }
    let job = SteadyOptions {
        operation,
        clients: load.clients.into(),
        duration: load.duration,
        warm_up: load.warm_up,
        rate: load.rate,
        content_bytes,
        keys: content.map_or(IdempotencyKeys::None, |content| content.idempotency_keys.into()),
        deliver,
        idle_timeout,
        lose_one,
    };
    Ok((Job::Steady(job), targets, deliver))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(subcommand)]
        command: Command,
    }

    fn parse(line: &[&str]) -> Result<(Job, usize, bool), Failure> {
        let line = Line::try_parse_from(std::iter::once(&"x").chain(line)).unwrap();
        job(&line.command, IpAddr::from([127, 0, 0, 1]))
    }

    #[test]
    fn the_options_reach_the_job() {
        let found = parse(&["messages", "--clients", "8", "--rate", "200", "--deliver", "off"]);
        let (Job::Steady(first), 4, false) = found.unwrap() else { panic!("another job") };
        assert_eq!((first.clients, first.rate, first.deliver), (8, Some(200.0), false));
        let (Job::Steady(steady), ..) = parse(&["batch", "--size", "50"]).unwrap() else {
            panic!("another job")
        };
        assert_eq!(steady.operation, Operation::Batch(50));
        let found = parse(&["failover", "--group", "messages", "--kills", "3"]);
        let (Job::Failover(failover), 1, true) = found.unwrap() else { panic!("another job") };
        assert!(!failover.control && failover.kills == 3);
        let found = parse(&["transactions", "--branches", "3", "--clients", "9"]);
        let (Job::Transactions(transactions), 3, true) = found.unwrap() else { panic!("another job") };
        assert_eq!(transactions.clients, 9);
        let found = parse(&["isolation", "--targets", "5", "--clients", "2"]);
        let (Job::Isolation(isolation), 4, true) = found.unwrap() else { panic!("another job") };
        assert_eq!(isolation.clients, 10, "2 for each target, including the one that hangs");
    }

    #[test]
    fn requests_have_the_keys_of_the_sdks_unless_a_flag_says_otherwise() {
        for (line, keys) in [
            (&["messages"][..], IdempotencyKeys::Sdk),
            (&["ordered", "--keys", "1", "--idempotency-keys", "random"], IdempotencyKeys::Random),
            (&["sagas", "--idempotency-keys", "none"], IdempotencyKeys::None),
        ] {
            let (Job::Steady(steady), ..) = parse(line).unwrap() else { panic!("another job") };
            assert_eq!(steady.keys, keys);
        }
    }

    #[test]
    fn a_self_check_without_deliveries_is_refused() {
        assert!(parse(&["messages", "--self-check-drop", "--deliver", "off"]).is_err());
    }
}

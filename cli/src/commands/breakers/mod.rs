//! `breakers`: which targets get no deliveries and why, and the changes that operators make.

mod view;

use clap::Subcommand;
use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use hub_types::breaker::{BreakerConfigInput, BreakerInput, BreakerView, ModeInput, ResetInput, StateView};
use message_hub_client::{Call, push_query, segment};
use serde_json::json;

use self::view::{CHANGED, EVENTS, ITEM, LIST};
use crate::arg_parsers::{json_text, saturate};
use crate::args::ClientArgs;
use crate::output::optional;
use crate::pages::PageArgs;
use crate::watch::ListWatch;
use crate::{Failure, note, time_args};

/// Show and control circuit breakers.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List circuit breakers, by service.
    List {
        /// Only in this state: closed, open or half_open.
        #[arg(long)]
        state: Option<String>,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Show circuit breakers that have changed, and every further change, until interrupted.
    Watch {
        /// Only in this state: closed, open or half_open.
        #[arg(long)]
        state: Option<String>,
    },
    /// Show a circuit breaker: its state, the reason, and the messages that wait.
    Show {
        /// The service.
        service: ServiceName,
        /// Show its last 100 changes instead: when, why, and by whom.
        #[arg(long)]
        events: bool,
    },
    /// Close the breaker and clear its counters.
    Reset(ChangeArgs),
    /// Hold the breaker open: nothing is delivered, and messages wait.
    ForceOpen(OverrideArgs),
    /// Hold the breaker closed: everything is delivered, whatever fails.
    ForceClose(OverrideArgs),
    /// Deliver everything, and only record when the breaker would have opened.
    Observe(OverrideArgs),
    /// Let the breaker decide again.
    Auto(ChangeArgs),
    /// Set when the breaker opens, and for how long. Replaces all its settings.
    Config(Box<SettingsArgs>),
}

#[derive(Debug, clap::Args)]
struct ChangeArgs {
    /// The service.
    service: ServiceName,
    /// Why, for the record.
    #[arg(long)]
    reason: Option<String>,
    /// Only if this is still its epoch.
    #[arg(long, value_name = "EPOCH")]
    if_match: Option<u64>,
}

#[derive(Debug, clap::Args)]
struct OverrideArgs {
    /// The service.
    service: ServiceName,
    /// Why, for the record.
    #[arg(long)]
    reason: String,
    /// When it ends [default: in an hour].
    #[arg(long, value_parser = time_args::parse_timestamp, value_name = "TIME", conflicts_with = "lasting")]
    until: Option<Timestamp>,
    /// How long it lasts, whole seconds, at most 30 days [default: 1h].
    #[arg(long = "for", value_parser = time_args::parse_seconds, value_name = "DURATION")]
    lasting: Option<u64>,
    /// Only if this is still its epoch.
    #[arg(long, value_name = "EPOCH")]
    if_match: Option<u64>,
}

/// The settings of a breaker; the units are those of the interface.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  message-hub breakers config demo --failure-threshold 3 --slow-ms 2000\n  message-hub breakers \
config demo --defaults"
)]
struct SettingsArgs {
    /// The service.
    service: ServiceName,
    /// All settings as JSON; @FILE reads a file, - standard input.
    #[arg(long, value_name = "JSON|@FILE|-", conflicts_with_all = ["defaults", "reset_timeout_s",
        "failure_threshold", "window_s", "min_calls", "failure_rate", "slow_ms", "slow_rate", "success_threshold", "max_open_s", "reason"])]
    json: Option<String>,
    /// Go back to the cluster's defaults.
    #[arg(long, conflicts_with_all = ["reset_timeout_s", "failure_threshold", "window_s", "min_calls", "failure_rate",
        "slow_ms", "slow_rate", "success_threshold", "max_open_s"])]
    defaults: bool,
    /// How long the breaker stays open the first time, in whole seconds [default: 60s].
    #[arg(long = "reset-timeout", value_parser = time_args::parse_seconds, value_name = "DURATION")]
    reset_timeout_s: Option<u64>,
    /// Failures in a row after which a node reports the target as unhealthy [default: 5].
    #[arg(long, value_name = "N")]
    failure_threshold: Option<u32>,
    /// Period over which rates are measured, in whole seconds [default: 30s].
    #[arg(long = "window", value_parser = time_args::parse_seconds, value_name = "DURATION")]
    window_s: Option<u64>,
    /// Fewest calls in that period for a rate to count [default: 20].
    #[arg(long, value_name = "N")]
    min_calls: Option<u32>,
    /// Share of failed calls that opens the breaker, 0.001 to 1 [default: 0.5].
    #[arg(long, value_name = "RATE")]
    failure_rate: Option<f64>,
    /// Calls that take longer than this many milliseconds are slow [default: none].
    #[arg(long, value_name = "MS")]
    slow_ms: Option<u32>,
    /// Share of slow calls that opens the breaker, 0.001 to 1 [default: 0.8].
    #[arg(long, value_name = "RATE")]
    slow_rate: Option<f64>,
    /// Successful deliveries that close the breaker [default: 2].
    #[arg(long, value_name = "N")]
    success_threshold: Option<u32>,
    /// Longest time that the breaker stays open, in whole seconds [default: 15m].
    #[arg(long = "max-open", value_parser = time_args::parse_seconds, value_name = "DURATION")]
    max_open_s: Option<u64>,
    /// Why, for the record.
    #[arg(long)]
    reason: Option<String>,
    /// Only if this is still its epoch.
    #[arg(long, value_name = "EPOCH")]
    if_match: Option<u64>,
}

impl SettingsArgs {
    fn input(&self) -> BreakerInput {
        BreakerInput {
            reset_timeout_s: self.reset_timeout_s.map(saturate),
            failure_threshold: self.failure_threshold,
            window_s: self.window_s.map(saturate),
            min_calls: self.min_calls,
            failure_rate: self.failure_rate,
            slow_ms: self.slow_ms,
            slow_rate: self.slow_rate,
            success_threshold: self.success_threshold,
            max_open_s: self.max_open_s.map(saturate),
        }
    }
}

const BASE: &str = "/api/v1/circuit-breakers";

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();
    let call = build_call(&args.command)?;
    if let Command::Watch { .. } = &args.command {
        return ListWatch { path: call.path, show: |output, body| output.page(body, LIST) }
            .run(&client, output)
            .await;
    }
    let response = client.send(call).await?;
    match &args.command {
        Command::List { .. } => output.page(&response.body, LIST),
        Command::Show { events: true, .. } => output.page(&response.body, EVENTS),
        command => match describe_change(command, &response.json()?).filter(|_| output.is_table()) {
            Some(line) => {
                note(&line);
                if output.is_on_screen() {
                    Ok(())
                } else if matches!(command, Command::Config(_)) {
                    output.item(&response.body, ITEM)
                } else {
                    output.item(&response.body, CHANGED)
                }
            }
            None => view::show_one(output, &response.body),
        },
    }
}

/// What an operator's change did, and what comes next, in one line; `None` if the command changes nothing.
fn describe_change(command: &Command, breaker: &BreakerView) -> Option<String> {
    let held = |OverrideArgs { service, .. }: &OverrideArgs, how: &str| {
        let until = optional(breaker.mode_until);
        format!(
            "the breaker of {service} {how} until {until}. To end this: message-hub breakers auto {service}"
        )
    };
    Some(match command {
        Command::List { .. } | Command::Watch { .. } | Command::Show { .. } => return None,
        Command::Reset(ChangeArgs { service, .. }) => format!(
            "the breaker of {service} is closed and lets all messages through. If they fail again, see why: message-hub services \
             test {service}"
        ),
        Command::Auto(ChangeArgs { service, .. }) if breaker.state.parse() == Ok(StateView::Closed) => {
            format!("the breaker of {service} decides again. It is closed, and opens if deliveries fail")
        }
        Command::Auto(ChangeArgs { service, .. }) => format!(
            "the breaker of {service} decides again. It is open, and closes once test deliveries succeed. To close it now: \
             message-hub breakers reset {service}"
        ),
        Command::ForceOpen(hold) => held(hold, "holds up all messages"),
        Command::ForceClose(hold) => held(hold, "lets all messages through, whatever fails,"),
        Command::Observe(hold) => {
            held(hold, "lets all messages through, and only records when it would open,")
        }
        Command::Config(settings) => {
            let service = &settings.service;
            format!(
                "the breaker of {service} has new settings. To see them: message-hub breakers show {service}"
            )
        }
    })
}

fn build_call(command: &Command) -> Result<Call, Failure> {
    Ok(match command {
        Command::List { state, page } => {
            let mut path = with_state_filter(BASE, state.as_deref());
            page.push(&mut path);
            Call::get(path)
        }
        Command::Watch { state } => Call::get(with_state_filter(&format!("{BASE}/watch"), state.as_deref())),
        Command::Show { service, events } => {
            Call::get(breaker_path(service, if *events { "/events" } else { "" }))
        }
        Command::Reset(change) => change_call(change, "/reset"),
        Command::Auto(change) => change_call(change, "/auto"),
        Command::ForceOpen(hold) => override_call(hold, "/force-open"),
        Command::ForceClose(hold) => override_call(hold, "/force-close"),
        Command::Observe(hold) => override_call(hold, "/observe"),
        Command::Config(settings) => configure_call(settings)?,
    })
}

fn with_state_filter(path: &str, state: Option<&str>) -> String {
    let mut path = path.to_owned();
    if let Some(state) = state {
        push_query(&mut path, "state", state);
    }
    path
}

fn breaker_path(service: &ServiceName, rest: &str) -> String {
    format!("{BASE}/{}{rest}", segment(service.as_str()))
}

fn change_call(change: &ChangeArgs, rest: &str) -> Call {
    let input = ResetInput { reason: change.reason.clone() };
    Call::post(breaker_path(&change.service, rest)).json(json!(input).to_string()).if_match(change.if_match)
}

fn override_call(hold: &OverrideArgs, rest: &str) -> Call {
    let after = hold.lasting.map(|seconds| time_args::now().plus(std::time::Duration::from_secs(seconds)));
    let input = ModeInput { reason: Some(hold.reason.clone()), until: hold.until.or(after) };
    Call::post(breaker_path(&hold.service, rest)).json(json!(input).to_string()).if_match(hold.if_match)
}

fn configure_call(settings: &SettingsArgs) -> Result<Call, Failure> {
    let body = match &settings.json {
        Some(json) => json_text("--json", json)?.get().to_owned(),
        None => {
            let input = BreakerConfigInput { reason: settings.reason.clone(), settings: settings.input() };
            if input.settings == BreakerInput::default() && !settings.defaults {
                return Err(Failure::Usage("name at least one setting, or --defaults".to_owned()));
            }
            json!(input).to_string()
        }
    };
    Ok(Call::put(breaker_path(&settings.service, "/config")).json(body).if_match(settings.if_match))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{arguments, breaker_view};

    fn parsed(line: &[&str]) -> Call {
        let args: Args = arguments(line).unwrap();
        build_call(&args.command).unwrap()
    }

    fn body(call: &Call) -> serde_json::Value {
        serde_json::from_slice(call.body.as_ref().unwrap()).unwrap()
    }

    #[test]
    fn each_command_has_its_call() {
        let cases = [
            (vec!["list", "--state", "open"], "GET /api/v1/circuit-breakers?state=open&limit=50"),
            (vec!["watch", "--state", "open"], "GET /api/v1/circuit-breakers/watch?state=open"),
            (vec!["show", "a"], "GET /api/v1/circuit-breakers/a"),
            (vec!["show", "a", "--events"], "GET /api/v1/circuit-breakers/a/events"),
            (vec!["reset", "a"], "POST /api/v1/circuit-breakers/a/reset"),
            (vec!["auto", "a"], "POST /api/v1/circuit-breakers/a/auto"),
            (vec!["force-open", "a", "--reason", "x"], "POST /api/v1/circuit-breakers/a/force-open"),
            (vec!["force-close", "a", "--reason", "x"], "POST /api/v1/circuit-breakers/a/force-close"),
            (vec!["observe", "a", "--reason", "x"], "POST /api/v1/circuit-breakers/a/observe"),
            (vec!["config", "a", "--defaults"], "PUT /api/v1/circuit-breakers/a/config"),
        ];
        for (line, wanted) in cases {
            let call = parsed(&line);
            assert_eq!(format!("{} {}", call.method, call.path), wanted);
        }
    }

    #[test]
    fn a_hold_says_why_and_until_when() {
        let until = "2026-11-23T12:00:00Z";
        let call = parsed(&["force-open", "a", "--reason", "down", "--until", until, "--if-match", "4"]);
        assert_eq!(call.if_match.as_deref(), Some("4"));
        assert_eq!(body(&call), json!({"reason": "down", "until": "2026-11-23T12:00:00.000Z"}));
        let lasting = parsed(&["observe", "a", "--reason", "new", "--for", "2h"]);
        assert!(body(&lasting)["until"].is_string());
        assert_eq!(body(&parsed(&["observe", "a", "--reason", "new"])), json!({"reason": "new"}));
        assert!(arguments::<Args>(&["force-open", "a"]).is_err(), "a reason must be given");
    }

    #[test]
    fn a_change_is_told_in_one_line_with_the_next_step() {
        let description = |line: &[&str], state: &str| {
            let args: Args = arguments(line).unwrap();
            let breaker = breaker_view(&json!({"state": state, "mode_until": "2026-11-23T12:00:00.000Z"}));
            super::describe_change(&args.command, &breaker)
        };
        let cases = [
            (vec!["reset", "a"], "closed", "services test a"),
            (vec!["auto", "a"], "open", "breakers reset a"),
            (
                vec!["force-open", "a", "--reason", "x"],
                "open",
                "12:00:00.000Z. To end this: message-hub breakers auto a",
            ),
            (vec!["config", "a", "--defaults"], "closed", "breakers show a"),
        ];
        for (line, state, next) in cases {
            let description = description(&line, state).unwrap();
            assert!(description.ends_with(next) && description.lines().count() == 1, "{description}");
        }
        assert_eq!(description(&["show", "a"], "open"), None, "all is shown");
    }

    #[test]
    fn settings_are_those_that_were_named() {
        let call =
            parsed(&["config", "a", "--failure-threshold", "3", "--window", "1m", "--failure-rate", "0.25"]);
        assert_eq!(body(&call), json!({"failure_threshold": 3, "window_s": 60, "failure_rate": 0.25}));
        assert_eq!(body(&parsed(&["config", "a", "--defaults", "--reason", "x"])), json!({"reason": "x"}));
        assert_eq!(body(&parsed(&["config", "a", "--json", "{\"slow_ms\": 5}"])), json!({"slow_ms": 5}));
        let nothing: Args = arguments(&["config", "a", "--reason", "x"]).unwrap();
        assert!(
            super::build_call(&nothing.command).unwrap_err().to_string().contains("at least one setting")
        );
        assert!(arguments::<Args>(&["config", "a", "--defaults", "--min-calls", "5"]).is_err());
    }
}

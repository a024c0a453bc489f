//! `services`: registers the services that take messages, and shows how they are.

use std::time::Duration;

use clap::Subcommand;
use clap_complete::ArgValueCompleter;
use hub_core::id::{InstanceId, ServiceName};
use message_hub_client::{Call, Client, push_query, segment};
use serde::de::DeserializeOwned;

use crate::args::ClientArgs;
use crate::pages::PageArgs;
use crate::watch::ListWatch;
use crate::{Failure, completers, output};

mod backlog;
mod deregister;
mod existing;
mod health;
mod limit;
mod owners;
mod probe;
mod register;
mod secret;
mod view;

/// Register services, and see how they are.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Register a service, or change what you name; shows its signing secret once.
    ///
    /// With the scope cluster:admin, these settings override those of a manifest and of the service itself,
    /// until you give them back with `services unset`.
    Register(Box<register::Register>),
    /// List services.
    List {
        /// Only with this tag.
        #[arg(long)]
        tag: Option<String>,
        /// Only with this status.
        #[arg(long)]
        status: Option<String>,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Show the services now and whenever one changes, until interrupted.
    Watch(Watch),
    /// Show a service and its instances.
    Get(Name),
    /// Remove a service, or one instance of it.
    Deregister(deregister::Deregister),
    /// Change the limits on deliveries to a service; they override those of registrations and manifests.
    Limit(limit::Limit),
    /// Give back settings that an operator has set, such as limits; those of a manifest or a registration
    /// apply again.
    Unset(owners::Unset),
    /// Stop deliveries to a service; its messages wait.
    Pause(ActionArgs),
    /// Deliver to a paused service again.
    Resume(ActionArgs),
    /// Retry the messages that wait for a retry now, for example after a fix.
    Retry(ActionArgs),
    /// Send a test message, wait for it, and show what the service answered.
    Test(Name),
    /// Show the health of one service, or of all.
    Health {
        /// The service; all if none is given.
        #[arg(add = ArgValueCompleter::new(completers::services))]
        name: Option<ServiceName>,
        /// Cursor that the previous page ended with.
        #[arg(long, conflicts_with = "name")]
        cursor: Option<String>,
    },
    /// Send a heartbeat for an instance.
    Heartbeat {
        /// The service.
        name: ServiceName,
        /// The instance.
        instance: InstanceId,
    },
    /// Show where deliveries to a service go at the moment.
    Routes(Name),
    /// Show how many messages wait for a service, and since when.
    Backlog(Name),
    /// List the ordering keys of a service that make no progress, each with a command that helps.
    BlockedKeys(Name),
    /// List the senders and tenants with the most waiting messages, and what holds them back. Long queues are
    /// sampled.
    Flows(Name),
    /// Change the secret that signs deliveries to a service.
    Secret(secret::Secret),
}

#[derive(Debug, clap::Args)]
struct Name {
    /// The service.
    #[arg(add = ArgValueCompleter::new(completers::services))]
    name: ServiceName,
}

/// Show the services now and whenever one changes, until interrupted.
#[derive(Debug, clap::Args)]
struct Watch {
    /// Only with this tag.
    #[arg(long)]
    tag: Option<String>,
    /// Only with this status.
    #[arg(long)]
    status: Option<String>,
}

impl Watch {
    /// The list to watch.
    fn list_watch(&self) -> ListWatch {
        let mut path = format!("{BASE}/watch");
        for (name, value) in [("tag", &self.tag), ("status", &self.status)] {
            if let Some(value) = value {
                push_query(&mut path, name, value);
            }
        }
        ListWatch { path, show: view::show_page }
    }
}

/// Which service, and why.
#[derive(Debug, clap::Args)]
struct ActionArgs {
    #[command(flatten)]
    service: Name,
    /// Why, for the record.
    #[arg(long)]
    reason: Option<String>,
}

impl ActionArgs {
    /// The call that does this to the service.
    fn call(&self, what: &str) -> Call {
        let path = format!("{BASE}/{}/{what}", segment(self.service.name.as_str()));
        Call::put(path).reason(self.reason.clone())
    }

    /// What holds after a pause, and how to end it.
    fn paused_notice(&self) -> String {
        let name = &self.service.name;
        format!(
            "{name} gets no deliveries, and its messages wait. To end this: message-hub services resume {name}"
        )
    }

    /// What holds after the end of a pause, and where to look if it does not help.
    fn resumed_notice(&self) -> String {
        let name = &self.service.name;
        format!("{name} gets deliveries again. If its messages still wait, see why: message-hub overview")
    }
}

const BASE: &str = "/api/v1/services";
/// Registers a service, or changes only what the body names.
const REGISTER: &str = "/api/v1/services/register?operator=true";
/// How long to wait for what a table shows besides the response.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();
    match &args.command {
        Command::Register(register) => return register.run(&client, output).await,
        Command::Limit(limit) => return limit.run(&client, output).await,
        Command::Unset(unset) if let Some(instance) = &unset.weight => {
            return unset.give_back_weight(&client, output, instance).await;
        }
        Command::Watch(watched) => return watched.list_watch().run(&client, output).await,
        Command::Deregister(removal) => removal.confirm(&client).await?,
        _ => {}
    }
    // Each repeat would send another test message.
    let client = if matches!(args.command, Command::Test(_)) { client.once() } else { client };
    let call = build_call(&args.command)?;
    let response = client.send(call).await?;
    match &args.command {
        Command::List { .. } => view::show_page(output, &response.body),
        // Handled above.
        Command::Register(_) | Command::Limit(_) | Command::Watch(_) => Ok(()),
        Command::Get(_) => view::show_one(output, &response.body),
        Command::Health { name: None, cursor } => {
            health::show_list(&client, output, cursor.as_deref(), &response.body).await
        }
        Command::Health { name: Some(name), .. } => {
            health::show_one(&client, output, name, &response.body).await
        }
        Command::Routes(service) => health::show_routes(&client, output, &service.name, &response.body).await,
        Command::Test(service) => probe::show(&client, output, &service.name, &response).await,
        Command::Backlog(service) => backlog::show(&client, output, &service.name, &response.body).await,
        Command::BlockedKeys(service) => backlog::show_blocked_keys(output, &service.name, &response.body),
        Command::Flows(_) => backlog::show_flows(output, &response.body),
        Command::Unset(unset) => unset.show(output, &response),
        Command::Secret(secret) => secret.show(output, &response),
        Command::Deregister(removal) => {
            output::note(&removal.summary());
            Ok(())
        }
        Command::Heartbeat { instance, .. } => {
            output::note(&format!("the hub has the heartbeat of {instance}"));
            Ok(())
        }
        Command::Pause(change) => view::show_change(output, &response.body, &change.paused_notice()),
        Command::Resume(change) => view::show_change(output, &response.body, &change.resumed_notice()),
        Command::Retry(change) => {
            let name = &change.service.name;
            output::note(&format!(
                "the retries of {name} are due now. If they still wait, as during a pause, see why: message-hub overview"
            ));
            Ok(())
        }
    }
}

/// The response to a further call, if there is one. What the command was asked for is known without it.
async fn fetch_optional<T: DeserializeOwned>(client: &Client, path: String) -> Option<T> {
    client.within(DETAILS_TIMEOUT).send(Call::get(path)).await.ok()?.json().ok()
}

/// The path of a service, or of something below it.
fn service_path(name: &ServiceName, rest: &str) -> String {
    format!("{BASE}/{}{rest}", segment(name.as_str()))
}

fn build_call(command: &Command) -> Result<Call, Failure> {
    Ok(match command {
        Command::Register(register) => register.call()?,
        Command::List { tag, status, page } => {
            let mut path = BASE.to_owned();
            for (name, value) in [("tag", tag), ("status", status)] {
                if let Some(value) = value {
                    push_query(&mut path, name, value);
                }
            }
            page.push(&mut path);
            Call::get(path)
        }
        Command::Watch(watched) => Call::get(watched.list_watch().path),
        Command::Get(service) => Call::get(service_path(&service.name, "")),
        Command::Limit(limit) => limit.read_call(),
        Command::Unset(unset) => unset.call(),
        Command::Deregister(removal) => removal.call(),
        Command::Pause(change) => change.call("pause"),
        Command::Resume(change) => change.call("resume"),
        Command::Retry(change) => {
            Call::post(service_path(&change.service.name, "/retry")).reason(change.reason.clone())
        }
        // Gives the node enough time to answer: after a lost answer, no other one is asked.
        Command::Test(service) => Call::post(service_path(&service.name, "/test")).long(),
        Command::Health { name: Some(name), .. } => Call::get(service_path(name, "/health")),
        Command::Health { name: None, cursor } => {
            let mut path = format!("{BASE}/health");
            if let Some(cursor) = cursor {
                push_query(&mut path, "cursor", cursor);
            }
            Call::get(path)
        }
        Command::Heartbeat { name, instance } => {
            Call::put(service_path(name, &format!("/instances/{}/heartbeat", segment(instance.as_str()))))
        }
        Command::Routes(service) => Call::get(service_path(&service.name, "/routes")),
        Command::Backlog(service) => Call::get(service_path(&service.name, "/backlog")),
        Command::BlockedKeys(service) => Call::get(service_path(&service.name, "/blocked-keys")),
        Command::Flows(service) => Call::get(service_path(&service.name, "/flows")),
        Command::Secret(secret) => secret.call()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::arguments;

    fn parsed(line: &[&str]) -> Call {
        let args: Args = arguments(line).unwrap();
        build_call(&args.command).unwrap()
    }

    #[test]
    fn the_short_form_is_enough() {
        let call = parsed(&["register", "demo", "http://10.0.0.5:9000"]);
        assert_eq!(call.path, "/api/v1/services/register?operator=true");
        assert_eq!(
            call.body.unwrap(),
            "{\"name\":\"demo\",\"instances\":[{\"url\":\"http://10.0.0.5:9000/\"}]}"
        );
    }

    #[test]
    fn the_long_form_says_all() {
        let call = parsed(&[
            "register",
            "demo",
            "http://a:1",
            "http://b:1",
            "--path",
            "/in",
            "--attempt-timeout",
            "2s",
            "--max-concurrency",
            "20",
            "--rate",
            "50",
            "--health-path",
            "/up",
            "--type",
            "t",
            "--tag",
            "x",
            "--if-match",
            "7",
        ]);
        assert_eq!(call.if_match.as_deref(), Some("7"));
        let body: serde_json::Value = serde_json::from_slice(&call.body.unwrap()).unwrap();
        assert_eq!(body["instances"][1]["url"], "http://b:1/");
        assert_eq!(
            body["delivery"],
            serde_json::json!({"path": "/in", "timeout_ms": 2000, "max_concurrency": 20, "rate_per_second": 50})
        );
        assert_eq!(body["health_check"], serde_json::json!({"kind": "http", "path": "/up"}));
    }

    #[test]
    fn each_command_has_its_call() {
        let cases = [
            (vec!["list", "--tag", "a"], "GET /api/v1/services?tag=a&limit=50"),
            (vec!["list", "--cursor", "b"], "GET /api/v1/services?limit=50&cursor=b"),
            (vec!["watch", "--tag", "a"], "GET /api/v1/services/watch?tag=a"),
            (vec!["get", "a"], "GET /api/v1/services/a"),
            (vec!["deregister", "a", "--drain"], "DELETE /api/v1/services/a?drain=true"),
            (
                vec!["deregister", "a", "--drain", "--force"],
                "DELETE /api/v1/services/a?drain=true&force=true",
            ),
            (vec!["deregister", "a", "--instance", "i-1"], "DELETE /api/v1/services/a/instances/i-1"),
            (vec!["deregister", "a", "--yes"], "DELETE /api/v1/services/a"),
            (vec!["unset", "a", "tags"], "PATCH /api/v1/services/a"),
            (vec!["pause", "a"], "PUT /api/v1/services/a/pause"),
            (vec!["retry", "a"], "POST /api/v1/services/a/retry"),
            (vec!["resume", "a"], "PUT /api/v1/services/a/resume"),
            (vec!["test", "a"], "POST /api/v1/services/a/test"),
            (vec!["health", "a"], "GET /api/v1/services/a/health"),
            (vec!["health"], "GET /api/v1/services/health"),
            (vec!["health", "--cursor", "b"], "GET /api/v1/services/health?cursor=b"),
            (vec!["heartbeat", "a", "i-1"], "PUT /api/v1/services/a/instances/i-1/heartbeat"),
            (vec!["routes", "a"], "GET /api/v1/services/a/routes"),
            (vec!["backlog", "a"], "GET /api/v1/services/a/backlog"),
            (vec!["secret", "rotate", "a"], "POST /api/v1/services/a/secret/rotate"),
        ];
        for (line, wanted) in cases {
            let call = parsed(&line);
            assert_eq!(format!("{} {}", call.method, call.path), wanted);
        }
        assert_eq!(parsed(&["pause", "a", "--reason", "an audit"]).reason.as_deref(), Some("an audit"));
        let is_long = |line: &[&str]| parsed(line).is_long;
        assert!(is_long(&["deregister", "a", "--drain"]) && is_long(&["test", "a"]));
        assert!(!is_long(&["deregister", "a"]));
    }
}

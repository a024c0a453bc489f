//! RabbitMQ.

use hub_core::error::chain;
use hub_core::id::ServiceName;
use hub_core::port::IdSource as _;
use hub_node_workers::ids::Ids;
use hub_storage::rabbitmq::admin::Admin;
use hub_storage::rabbitmq::{Error, Options};

use super::Finding;
use crate::broker::{ALARM, code_of, options};
use crate::config::Config;

const PART: &str = "rabbitmq";
/// The database names at most this many services.
const MAX_SERVICES: usize = 1_000;

/// Checks the broker, and the queues of these services.
pub(super) async fn diagnose(config: &Config, services: &[ServiceName]) -> Vec<Finding> {
    let options = match options(config) {
        Ok(Some(options)) => options,
        Ok(None) => return Vec::new(),
        Err(error) => return vec![Finding::failing(PART, error.code, error.detail)],
    };
    let mut admin = match Admin::connect(options.clone()).await {
        Ok(admin) => admin,
        Err(error) => return vec![failing(&error)],
    };
    let found = match admin.version().await {
        Some(version) => format!("RabbitMQ {version} answers"),
        None => "the broker answers".to_owned(),
    };
    let mut findings = vec![Finding::ok(PART, found)];
    match admin.check_permissions(Ids::new().request_id()).await {
        Ok(()) => {
            findings.push(Finding::ok(PART, "the user has the rights that the hub needs"));
            findings.push(check_policies(&admin).await);
            findings.extend(check_queues(&mut admin, &options, services).await);
        }
        Err(_) if admin.is_blocked() => {
            let cure = "`rabbitmq-diagnostics alarms` names the node: free memory or disk space there";
            findings.push(Finding::degraded(PART, ALARM, cure));
        }
        Err(error) => findings.push(failing(&error)),
    }
    admin.close().await;
    findings
}

/// Whether a policy drops messages, as far as a client can find out.
async fn check_policies(admin: &Admin) -> Finding {
    match admin.check_retention(Ids::new().request_id()).await {
        Ok((left, all)) if left < all => Finding::degraded(
            PART,
            format!("after a second a queue of the hub holds {left} of {all} messages: a policy drops them"),
            "`rabbitmqctl list_policies` shows it: leave the hub's queues out of `message-ttl` and `max-length`",
        ),
        Ok((_, all)) => {
            let found = format!(
                "a queue of the hub keeps {all} messages for a second; whether a policy drops more or older ones was not checked"
            );
            let command = admin.policies_command();
            let cure = format!(
                "`{command}` shows it: no queue of the hub should have `message-ttl` or `max-length`"
            );
            Finding { cure: Some(cure), ..Finding::ok(PART, found) }
        }
        Err(error) => failing(&error),
    }
}

/// One finding for each queue that cannot be used, or one for all if every queue is usable.
async fn check_queues(admin: &mut Admin, options: &Options, services: &[ServiceName]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut made = 0;
    let mut waiting = 0_u64;
    for service in services {
        match admin.verify(service).await {
            Ok(queues) => {
                made += usize::from(queues.work.is_some());
                waiting += queues.work.map_or(0, |depth| u64::from(depth.messages));
            }
            Err(error) => {
                findings.push(failing(&error));
                if !error.is_permanent() {
                    return findings;
                }
            }
        }
    }
    if findings.is_empty() {
        let all = services.len();
        let window = options.window;
        let found = format!(
            "{made} of {all} services have their queue, each for up to {window} ids; {waiting} messages wait in them"
        );
        let cure = (all >= MAX_SERVICES).then(|| {
            "if there are more than about 2,500 services, use PostgreSQL alone: each has two replicated queues".to_owned()
        });
        findings.push(Finding { cure, ..Finding::ok(PART, found) });
    }
    findings
}

fn failing(error: &Error) -> Finding {
    Finding::failing(PART, code_of(error), chain(error))
}

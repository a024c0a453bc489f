//! Generates the OpenAPI document from the handlers, and checks that `openapi.json`, which nodes serve,
//! equals it.

mod collections;
mod constraints;
mod line_breaks;
mod problems;
mod successes;
mod webhooks;

use std::fs;
use std::path::Path;

use hub_types::{problem, webhook};
use utoipa::OpenApi;
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};

use crate::router::VERSION_PLACEHOLDER;
use crate::{enums, health, v1};

/// Set this variable to write the file anew after you have changed a call.
const UPDATE: &str = "UPDATE_OPENAPI";

/// The document apart from its operations.
#[derive(OpenApi)]
#[openapi(
    info(
        title = "Message Hub",
        description = "Delivers messages between services, and keeps a registry of the services and their health.\n\nEvery answer \
                       that is not 2xx is a problem (RFC 9457) with a stable code `HUB-nnnn`, except for a header that \
                       cannot be read; `message-hub explain HUB-nnnn` says cause and cure. Any node answers any call.",
        license(name = "Apache-2.0", identifier = "Apache-2.0"),
    ),
    components(schemas(
        problem::Problem,
        problem::FieldProblem,
        webhook::DeliveredMessage,
        webhook::SagaEnd,
        webhook::ParticipantCall,
        webhook::ParticipantAnswer,
        // No body refers to these.
        enums::Consistency,
        enums::OpenSagaStatus,
        enums::SagaStatusFilter,
        enums::TransactionMode,
        enums::TransactionStatusFilter,
    )),
    tags(
        (name = "messages", description = "Send messages and track their delivery."),
        (name = "consumers", description = "Pull messages, and end those that were pulled or deferred."),
        (name = "topics", description = "Topics, and the services that subscribe to them."),
        (name = "dead letters", description = "Messages that the hub gave up on."),
        (name = "services", description = "The services that get messages, and their instances."),
        (name = "circuit breakers", description = "Which targets get no deliveries at the moment, and why."),
        (name = "transactions", description = "Changes across several services that all take effect, or none."),
        (name = "sagas", description = "Steps across several services that are undone if one fails."),
        (name = "schedules", description = "Messages that the hub sends at fixed times."),
        (name = "cluster", description = "Show and operate the nodes."),
        (name = "access", description = "Who may send to whom, and which tokens are revoked."),
        (name = "audit", description = "The log of operator actions."),
        (name = "sessions", description = "Sign in from a browser."),
        (name = "health", description = "The health of this node."),
        (name = "webhooks", description = "The calls that your services get from the hub."),
    ),
)]
struct Document;

/// The document as the handlers describe it.
fn generate() -> utoipa::openapi::OpenApi {
    let mut document = Document::openapi();
    let scheme = HttpBuilder::new()
        .scheme(HttpAuthScheme::Bearer)
        .bearer_format("JWT")
        .description(Some("A JWT; `message-hub token` makes one."))
        .build();
    let components = document.components.get_or_insert_default();
    components.add_security_scheme("token", SecurityScheme::Http(scheme));
    document.merge_from(health::routes().merge(v1::routes()).into_openapi())
}

#[test]
fn every_operation_has_its_spec() {
    assert_eq!(problems::complete(&mut generate()), Vec::<String>::new());
}

#[test]
fn the_served_document_is_up_to_date() {
    let mut document = generate();
    problems::complete(&mut document);
    document.webhooks = Some(webhooks::paths());

    let components = document.components.get_or_insert_default();
    constraints::complete(components);
    for operation in document.paths.paths.values_mut().flat_map(problems::operations) {
        collections::mark_optional(operation, &mut components.schemas);
        successes::widen_first(operation, &mut components.schemas);
    }

    VERSION_PLACEHOLDER.clone_into(&mut document.info.version);
    let fresh = line_breaks::join_in_document(&document.to_pretty_json().unwrap());
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("openapi.json");
    if std::env::var_os(UPDATE).is_some() {
        fs::write(&kept, &fresh).unwrap();
    }
    let same = fs::read_to_string(&kept).unwrap() == fresh;
    assert!(same, "the API has changed: run `{UPDATE}=1 cargo test --workspace the_served_document`");
}

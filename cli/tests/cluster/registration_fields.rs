//! No field of a registration is lost on its way through the command line or a manifest.

use std::fs;

use serde_json::{Value, json};

use crate::support::user::User;
use crate::support::{Http, TestNode};

/// These never come back as they were sent. The tests of manifests cover them.
const NOT_SHOWN: [&str; 4] = ["/url", "/signing_secret", "/delivery/headers", "/health_check/headers"];
/// The flags for the values of [`registration`]. `services register` must keep all other fields.
const FLAGS: &str = "--ordering strict --path /in --attempt-timeout 7s --max-concurrency 3 --rate 9 \
                     --health-path /up --health-interval 600s --type order.placed --tag blue";

/// Every field but `delivery.mode` differs from its default: a pull service could not have the others.
fn registration() -> Value {
    json!({
        "name": "stock", "label": "shop", "version": "1.2", "tags": ["blue"], "message_types": ["order.placed"],
        "metadata": {"team": "a"},
        "instances": [{"id": "first", "url": "http://127.0.0.1:1", "weight": 5}],
        "delivery": {
            "mode": "push", "ordering": "strict", "path": "/in", "timeout_ms": 7000, "max_concurrency": 3,
            "min_concurrency": 2,
            "rate_per_second": 9, "tenant_concurrency": 2, "max_age_s": 7200, "body": "content", "idempotency_key": "quoted",
        },
        "retry": {"max_retries": 2, "base_ms": 700, "cap_ms": 9000, "retry_on": [400], "never_on": [501]},
        "breaker": {
            "failure_threshold": 7, "failure_rate": 0.25, "min_calls": 33, "window_s": 44, "slow_ms": 5500,
            "slow_rate": 0.75, "reset_timeout_s": 11, "max_open_s": 222, "success_threshold": 4,
        },
        "health_check": {
            "kind": "http", "path": "/up", "interval_s": 600, "timeout_s": 7, "healthy": 4, "unhealthy": 6,
            "deregister_after_s": 7200,
        },
        "transactions": {"path": "/2pc"},
    })
}

/// The JSON pointers of all values that a schema of the OpenAPI document describes.
fn pointers(document: &Value, schema: &Value, prefix: &str) -> Vec<String> {
    let reference = schema.get("oneOf").map_or(schema, |nullable| &nullable[0])["$ref"].as_str();
    let schema = reference.and_then(|name| document.pointer(name.trim_start_matches('#'))).unwrap_or(schema);

    match (schema["properties"].as_object(), schema.get("items")) {
        (Some(fields), _) => fields
            .iter()
            .flat_map(|(name, field)| pointers(document, field, &format!("{prefix}/{name}")))
            .collect(),
        (None, Some(item)) => pointers(document, item, &format!("{prefix}/0")),
        (None, None) => vec![prefix.to_owned()],
    }
}

async fn assert_every_field(user: &User<'_>, after: &str) -> anyhow::Result<()> {
    let document: Value = serde_json::from_str(include_str!("../../../api/openapi.json"))?;
    let fields = pointers(&document, &document["components"]["schemas"]["RegistrationInput"], "");
    assert!(fields.iter().any(|field| field == "/delivery/path"), "{fields:?}");

    let sent = registration();
    let (_, stored) = Http::new().get(&format!("{}/api/v1/services/stock", user.url)).await?;
    assert_eq!(stored["instances"].as_array().map(Vec::len), Some(1), "after {after}");
    for field in fields.iter().filter(|field| !NOT_SHOWN.contains(&field.as_str())) {
        assert!(sent.pointer(field).is_some(), "give {field} a value in `registration`");
        assert_eq!(stored.pointer(field), sent.pointer(field), "{field} after {after}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_field_of_a_registration_survives_the_command_line_and_a_manifest() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut node = TestNode::start(&folder.path().join("node"), &[]).await?;
    node.ready(&Http::new()).await?;
    let user = User { home: folder.path(), url: &node.url };
    fs::write(folder.path().join("stock.json"), registration().to_string())?;

    for command in [
        "services register --file stock.json",
        &format!("services register stock {FLAGS}"),
        &format!("services register stock http://127.0.0.1:1 {FLAGS}"),
        "services register stock http://127.0.0.1:1/",
        "services limit stock --rate 9",
    ] {
        user.succeed(command).await?;
        assert_every_field(&user, command).await?;
    }

    fs::write(folder.path().join("hub.json"), user.succeed("export --label shop").await?.to_string())?;
    user.succeed("services deregister stock --yes").await?;
    user.succeed("apply -f hub.json").await?;
    assert_every_field(&user, "export and apply").await?;

    node.stop().await;
    Ok(())
}

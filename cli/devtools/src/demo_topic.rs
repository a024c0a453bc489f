//! The demo's topic, with two subscribers that pull: one gets every publication, the other only those of one
//! type.

use std::time::Duration;

use message_hub_client::{AckBatchInput, Call, Client, Error, ReceivedBatch};
use serde_json::json;

/// The name of the topic.
pub const TOPIC: &str = "demo-events";
/// Each subscriber with its pattern of message types.
const SUBSCRIBERS: [(&str, &str); 2] = [("demo-audit", "*"), ("demo-mailer", "*.created")];
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);

/// Creates the topic and its subscribers.
pub(crate) async fn create(client: &Client) -> Result<(), Error> {
    client.send(Call::put(format!("/api/v1/topics/{TOPIC}"))).await?;
    for (name, pattern) in SUBSCRIBERS {
        let service = json!({ "name": name, "delivery": { "mode": "pull" }, "tags": ["demo"] });
        client.send(Call::post("/api/v1/services/register").json(service.to_string())).await?;
        let filters = json!({ "message_types": [pattern] }).to_string();
        client.send(Call::put(format!("/api/v1/topics/{TOPIC}/subscriptions/{name}")).json(filters)).await?;
    }
    Ok(())
}

/// Publishes and consumes every second, until it is dropped.
pub(crate) async fn run(client: Client) {
    for message_type in ["character.created", "character.updated"].into_iter().cycle() {
        tokio::time::sleep(PUBLISH_INTERVAL).await;
        // The user kills nodes on purpose. The next round receives what this one has left.
        drop(round(&client, message_type).await);
    }
}

async fn round(client: &Client, message_type: &str) -> Result<(), Error> {
    for (name, _) in SUBSCRIBERS {
        let receive = Call::post(format!("/api/v1/services/{name}/receive")).json(r#"{"max":100}"#);
        let batch: ReceivedBatch<'_> = client.send(receive).await?.json()?;
        let acks =
            AckBatchInput { ids: batch.messages.iter().map(|message| message.id).collect(), attempts: None };
        client.send(Call::post("/api/v1/messages/ack").json(json!(acks).to_string())).await?;
    }
    let publication = json!({
        "sender_service": crate::demo::SENDER,
        "topic": TOPIC,
        "message_type": message_type,
        "content": { "name": "Ada" },
        // The last copies must not wait for ever if no demo follows.
        "ttl_seconds": 50,
    });
    client.send(Call::post("/api/v1/messages").json(publication.to_string())).await.map(drop)
}

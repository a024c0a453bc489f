//! `--output json` gives a document even where people get only a note.

use hub_node_workers::clock::SystemTimeSource;
use serde_json::json;

use crate::support::user::User;
use crate::support::{Http, Receiver, single_node};

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_only_leaves_a_note_prints_a_json_result() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let home = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let url = node.url.clone();
    let user = User { home: home.path(), url: &url };

    user.succeed("topics create sales").await?;
    for words in ["topics delete sales --yes", "services retry target", "logout", "context add a --url hub:1"]
    {
        assert_eq!(user.succeed(words).await?, json!({"done": true}), "{words}");
    }
    for words in ["dead-letters replay --service target --yes", "messages erase --correlation-id none --yes"]
    {
        assert_eq!(user.succeed(words).await?["matched"], 0, "{words}");
    }
    assert_eq!(user.succeed("cluster resume").await?["resumed"], false);
    assert_eq!(user.succeed("whoami --show-token --token abc").await?, json!({"token": "abc"}));

    let saved = user.succeed("backup save hub.backup").await?;
    assert_eq!(saved["bytes"], std::fs::metadata(home.path().join("hub.backup"))?.len());
    let restored = user.succeed("backup restore hub.backup --data restored").await?;
    assert_eq!(restored["as_of"], saved["taken_at"]);

    let piped =
        user.command("backup save - --output json").env("MESSAGE_HUB_URL", &node.url).output().await?;
    std::fs::write(home.path().join("piped.backup"), piped.stdout)?;
    user.succeed("backup verify piped.backup").await?;

    node.stop().await;
    let (exit, report) = user.run(&format!("cluster recover --data {}", node.folder.display())).await?;
    assert_eq!((exit, &report["recovered"]), (Some(3), &json!(false)));
    Ok(())
}

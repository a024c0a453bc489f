//! Reads a service before a command changes it.

use std::time::Duration;

use hub_core::registry::TargetUrl;
use hub_types::service::{InstanceInput, ServiceView};
use message_hub_client::{Call, Client, Error, segment, source};

use super::BASE;

/// The backoff between two tries to read a service while the cluster has no leader.
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// `None` if the service is not registered. While the cluster has no leader, it tries again until the
/// client's timeout.
pub(super) async fn read(client: &Client, name: &str) -> Result<Option<ServiceView>, Error> {
    let began = source::instant();
    let mut refused = None;
    loop {
        let client = client.within(client.timeout().saturating_sub(began.elapsed()));
        let read = client.send(Call::get(format!("{BASE}/{}", segment(name)))).await;
        match (read, refused) {
            (Ok(response), _) => return response.json().map(Some),
            // Whoever may not read a service may not register it either, and the registration says so.
            (Err(Error::Refused(problem)), _) if matches!(problem.status, 403 | 404) => return Ok(None),
            (Err(Error::Refused(problem)), _) if problem.is_passing() => {
                refused = Some(problem);
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
            // The last try has no time left. The refusal before it says why.
            (Err(Error::Unreachable { .. }), Some(problem)) => return Err(Error::Refused(problem)),
            (Err(error), _) => return Err(error),
        }
    }
}

/// Gives a known address the id of its instance, for which there is no option.
pub(super) fn complete(service: &ServiceView, instance: &mut InstanceInput) {
    let url = instance.url.parse::<TargetUrl>().map(|url| url.to_string());

    if let Some(old) = service.instances.iter().find(|old| url.as_ref() == Ok(&old.url)) {
        instance.id = old.id.parse().ok();
    }
}

#[cfg(test)]
mod tests {
    use message_hub_client::Options;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_cluster_without_a_leader_is_asked_until_the_timeout() {
        let hub = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let urls = vec![format!("http://{}", hub.local_addr().unwrap()).parse().unwrap()];
        let timeout = Duration::from_secs(1);
        let client = Options { urls, token: None, timeout, authorities: None }.build().unwrap();
        let refuses = async {
            while let Ok((mut call, _)) = hub.accept().await {
                assert!(call.read(&mut [0; 4096]).await.unwrap() > 0);
                let busy = b"HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\n\r\n{}";
                call.write_all(busy).await.unwrap();
            }
        };
        let began = source::instant();
        tokio::select! {
            () = refuses => panic!("the hub has left"),
            read = read(&client, "demo") => assert!(matches!(read, Err(Error::Refused(_)))),
        }
        assert!((timeout..timeout * 5).contains(&began.elapsed()), "{:?}", began.elapsed());
    }
}

//! etcd as a peer: three members on this machine that store small values.

use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use hub_devtools::bench::{Error, Load, LoadClient, TempDataDir};
use tokio::process::{Child, Command};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

const MEMBERS: usize = 3;
/// The size of a value in bytes: as for messages.
const VALUE_BYTES: usize = 256;
/// How long the members may take to elect a leader.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// `etcdserverpb.PutRequest`, as far as it is used here.
#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// The answer; its content does not matter.
#[derive(Clone, PartialEq, prost::Message)]
struct PutResponse {}

/// One client with its own connection.
struct Client {
    grpc: Grpc<Channel>,
    number: usize,
}

impl LoadClient for Client {
    async fn send(&mut self) -> Result<u64, String> {
        self.grpc.ready().await.map_err(|error| error.to_string())?;
        let put =
            PutRequest { key: format!("bench-{}", self.number).into_bytes(), value: vec![b'x'; VALUE_BYTES] };
        let path = PathAndQuery::from_static("/etcdserverpb.KV/Put");
        let response = self
            .grpc
            .unary(tonic::Request::new(put), path, ProstCodec::<PutRequest, PutResponse>::default())
            .await;
        response.map(|_| 1).map_err(|status| status.code().to_string())
    }
}

/// Puts a second that three members of `program` store on disk for `count` concurrent clients.
pub(super) async fn put_rate(
    program: &Path,
    data: Option<&Path>,
    count: usize,
    duration: Duration,
) -> Result<f64, Error> {
    let data_dir = TempDataDir::new(data)?;
    // Free ports: one for clients and one for members each.
    let listeners: Result<Vec<TcpListener>, _> =
        (0..2 * MEMBERS).map(|_| TcpListener::bind("127.0.0.1:0")).collect();
    let ports: Result<Vec<u16>, _> =
        listeners.and_then(|all| all.iter().map(|listener| Ok(listener.local_addr()?.port())).collect());
    let urls: Vec<String> =
        ports.map_err(Error::Receiver)?.iter().map(|port| format!("http://127.0.0.1:{port}")).collect();
    let (client_urls, peers) = urls.split_at(MEMBERS);
    let cluster: Vec<String> = peers.iter().enumerate().map(|(at, url)| format!("m{at}={url}")).collect();
    let mut members = Vec::new();
    for (at, (client, peer)) in client_urls.iter().zip(peers).enumerate() {
        members.push(spawn_member(program, data_dir.path(), at, (client, peer), &cluster.join(","))?);
    }
    let mut clients = Vec::with_capacity(count);
    for (number, url) in client_urls.iter().cycle().take(count).enumerate() {
        let endpoint = Endpoint::from_shared(url.clone()).map_err(|error| Error::Usage(error.to_string()))?;
        clients.push(Client { grpc: Grpc::new(endpoint.connect_lazy()), number });
    }
    let rate = measure(&mut clients, duration).await;
    drop(members);
    rate
}

async fn measure(clients: &mut [Client], duration: Duration) -> Result<f64, Error> {
    wait_ready(clients).await?;
    let outcome = Load { duration, rate: None }.run(clients).await?;
    Ok(outcome.units as f64 / outcome.elapsed.as_secs_f64().max(f64::EPSILON))
}

fn spawn_member(
    program: &Path,
    folder: &Path,
    at: usize,
    (client, peer): (&str, &str),
    cluster: &str,
) -> Result<Child, Error> {
    let started = Command::new(program)
        .args(["--name", &format!("m{at}"), "--log-level", "error"])
        .arg("--data-dir")
        .arg(folder.join(format!("m{at}")))
        .args(["--listen-client-urls", client, "--advertise-client-urls", client])
        .args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer])
        .args(["--initial-cluster", cluster, "--initial-cluster-state", "new"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn();
    started.map_err(|source| Error::Folder { path: program.to_owned(), source })
}

/// Waits until the members store values.
async fn wait_ready(clients: &mut [Client]) -> Result<(), Error> {
    let all = async {
        for client in clients {
            while client.send().await.is_err() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    };
    let late = || Error::Timeout("etcd does not store anything".to_owned());
    tokio::time::timeout(READY_TIMEOUT, all).await.map_err(|_| late())
}

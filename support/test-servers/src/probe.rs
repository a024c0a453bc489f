//! Checks whether a server accepts connections, by its own protocol and from outside its container.

use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::Kind;
use crate::kind::LOGIN;

/// Time limit for one attempt.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the server behind `port` answers like one that is ready for clients.
pub(crate) async fn is_ready(kind: Kind, port: u16) -> bool {
    matches!(tokio::time::timeout(PROBE_TIMEOUT, first_response_byte(kind, port)).await, Ok(Ok(response)) if means_ready(kind, response))
}

/// The first byte of its answer to a client's first message.
async fn first_response_byte(kind: Kind, port: u16) -> std::io::Result<u8> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    stream.write_all(&greeting(kind)).await?;
    stream.read_u8().await
}

fn greeting(kind: Kind) -> Vec<u8> {
    match kind {
        // Length, protocol 3.0, parameters.
        Kind::Postgres | Kind::PostgresHa => {
            let parameters = format!("user\0{LOGIN}\0database\0{LOGIN}\0\0");
            let length = u32::try_from(8 + parameters.len()).unwrap_or(u32::MAX);
            [&length.to_be_bytes()[..], &[0, 3, 0, 0], parameters.as_bytes()].concat()
        }
        Kind::RabbitMq => b"AMQP\0\0\x09\x01".to_vec(),
        Kind::Redis => format!("AUTH {LOGIN}\r\n").into_bytes(),
    }
}

fn means_ready(kind: Kind, response: u8) -> bool {
    response
        == match kind {
            // It asks for the password. While it starts or recovers, it answers E.
            Kind::Postgres | Kind::PostgresHa => b'R',
            // A method frame: Connection.Start.
            Kind::RabbitMq => 1,
            // +OK. While it loads its data, it answers -LOADING.
            Kind::Redis => b'+',
        }
}

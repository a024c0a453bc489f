//! Reads the broker's version from its first frame, which the client library does not expose.

use lapin::uri::AMQPScheme;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::options::Options;

/// The protocol header sent by an AMQP 0-9-1 client.
const PROTOCOL_HEADER: &[u8] = b"AMQP\x00\x00\x09\x01";
/// The name of the property, with its length before it and the type of a long string after it.
const VERSION_KEY: &[u8] = b"\x07versionS";
/// Maximum size of the first frame; it is normally much shorter.
const MAX_FRAME_SIZE: usize = 16 * 1024;

/// The version in the broker's first frame; `None` over TLS, or if there is none.
pub(super) async fn version(options: &Options) -> Option<String> {
    let uri = options.uri().ok()?;
    if uri.scheme != AMQPScheme::AMQP {
        return None;
    }
    let mut stream = TcpStream::connect((uri.authority.host.as_str(), uri.authority.port)).await.ok()?;
    stream.write_all(PROTOCOL_HEADER).await.ok()?;
    let mut received = Vec::new();
    while received.len() < MAX_FRAME_SIZE && stream.read_buf(&mut received).await.ok()? > 0 {
        if let Some(version) = parse_version(&received) {
            return Some(version);
        }
    }
    None
}

fn parse_version(received: &[u8]) -> Option<String> {
    let at = received.windows(VERSION_KEY.len()).position(|window| window == VERSION_KEY)?;
    let (length, rest) = received.get(at + VERSION_KEY.len()..)?.split_first_chunk::<4>()?;
    let text = rest.get(..usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
    String::from_utf8(text.to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_brokers_version_is_parsed_only_once_all_its_bytes_have_arrived() {
        let received = b"....\x08platformS\x00\x00\x00\x03OTP\x07versionS\x00\x00\x00\x054.0.5...";
        assert_eq!(parse_version(received), Some("4.0.5".to_owned()));
        for end in 0..received.len() - 3 {
            assert_eq!(parse_version(&received[..end]), None, "{end}");
        }
        assert_eq!(parse_version(b"\x07versionS\xff\xff\xff\xff4"), None);
    }
}

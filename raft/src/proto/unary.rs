//! Client and server of a service whose calls each have one request and one reply. The messages pass through
//! tonic as bytes, so that its code is compiled once instead of for each call.

use bytes::{Buf, BufMut, Bytes};
use futures::future::BoxFuture;
use prost::Message;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

/// Maximum size of a message between nodes.
pub(crate) const MAX_MESSAGE_SIZE: usize = 32 << 20;

/// An encoded reply that is on its way.
pub(super) type ReplyFuture<'a> = BoxFuture<'a, Result<Response<Bytes>, Status>>;

/// Passes encoded messages on as they are.
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}

pub(super) fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

pub(super) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| Status::internal(error.to_string()))
}

/// Sends an encoded request to `path`.
pub(super) fn call(channel: &Channel, path: &'static str, request: Bytes) -> ReplyFuture<'static> {
    let mut client = tonic::client::Grpc::new(channel.clone())
        .max_encoding_message_size(MAX_MESSAGE_SIZE)
        .max_decoding_message_size(MAX_MESSAGE_SIZE);
    Box::pin(async move {
        client
            .ready()
            .await
            .map_err(|error| Status::unknown(format!("the channel is not ready: {error}")))?;
        client.unary(Request::new(request), PathAndQuery::from_static(path), RawCodec).await
    })
}

/// Reads a request, and sends what `answer` replies to it.
pub(super) async fn serve<'a>(
    request: http::Request<Body>,
    response: impl FnMut(Request<Bytes>) -> ReplyFuture<'a>,
) -> http::Response<Body> {
    let mut server = tonic::server::Grpc::new(RawCodec).max_decoding_message_size(MAX_MESSAGE_SIZE);
    server.unary(tower::service_fn(response), request).await
}

/// Defines the trait of a service, its client and its server.
macro_rules! unary_service {
    ($name:literal, $service:ident, $client:ident, $server:ident; $($path:literal $call:ident($request:ty) -> $reply:ty;)+) => {
        #[async_trait::async_trait]
        pub(crate) trait $service: Clone + Send + Sync + 'static {
            $(async fn $call(&self, request: tonic::Request<$request>) -> Result<$reply, tonic::Status>;)+
        }

        pub(crate) struct $client(pub(super) tonic::transport::Channel);

        impl $client {
            pub(crate) const fn new(channel: tonic::transport::Channel) -> Self {
                Self(channel)
            }

            $(pub(crate) async fn $call(&self, request: $request) -> Result<$reply, tonic::Status> {
                unary::decode(unary::call(&self.0, $path, unary::encode(&request)).await?.into_inner())
            })+
        }

        #[derive(Clone)]
        pub(crate) struct $server<S>(pub(crate) S);

        impl<S: $service> $server<S> {
            fn answer<'a>(&'a self, path: &'a str, request: tonic::Request<bytes::Bytes>) -> unary::ReplyFuture<'a> {
                Box::pin(async move {
                    let (metadata, extensions, message) = request.into_parts();
                    let reply = match path {
                        $($path => {
                            let request = tonic::Request::from_parts(metadata, extensions, unary::decode(message)?);
                            unary::encode(&self.0.$call(request).await?)
                        })+
                        _ => return Err(tonic::Status::unimplemented(format!("this node does not know {path}"))),
                    };
                    Ok(tonic::Response::new(reply))
                })
            }
        }

        impl<S> tonic::server::NamedService for $server<S> {
            const NAME: &'static str = $name;
        }

        impl<S: $service> tower::Service<tonic::codegen::http::Request<tonic::body::Body>> for $server<S> {
            type Response = tonic::codegen::http::Response<tonic::body::Body>;
            type Error = !;
            type Future = futures::future::BoxFuture<'static, Result<Self::Response, Self::Error>>;

            fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Self::Error>> {
                std::task::Poll::Ready(Ok(()))
            }

            fn call(&mut self, request: tonic::codegen::http::Request<tonic::body::Body>) -> Self::Future {
                let server = self.clone();
                let uri = request.uri().clone();
                Box::pin(async move { Ok(unary::serve(request, |request| server.answer(uri.path(), request)).await) })
            }
        }
    };
}

pub(super) use unary_service;

#[cfg(test)]
mod tests {
    use hub_core::id::NodeId;

    use super::*;
    use crate::testing::transport;

    #[tokio::test]
    async fn a_call_of_a_later_version_is_unimplemented() {
        let (one, _) = transport(1).await;
        let (_two, address) = transport(2).await;
        one.set_address(NodeId(2), &address);
        let client = one.inner.client(NodeId(2));
        assert_eq!(client.status(crate::proto::StatusRequest {}).await.unwrap().node, 2);
        let path = format!("/{}/Later", <crate::proto::HubServer<()> as tonic::server::NamedService>::NAME);
        let refused = call(&client.0, path.leak(), Bytes::new()).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::Unimplemented);
        assert!(refused.message().contains("does not know"), "{refused}");
    }
}

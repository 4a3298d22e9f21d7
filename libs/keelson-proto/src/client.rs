//! The gRPC client of a service, with the interface of tonic's generated clients.
//!
//! tonic's generator writes about thirty lines for each method. With these macros, `generated/` needs one.

/// Defines a module with a client. Each method starts with the name of the function of `tonic::client::Grpc` that sends it.
macro_rules! client {
    (
        $package:ident::$module:ident::$client:ident, $service:literal,
        $($kind:ident $name:ident $method:literal ($input:ty) -> $output:ty;)*
    ) => {
        pub mod $module {
            use tonic::client::{Grpc, GrpcService};
            use tonic::codegen::{Body, Bytes, CompressionEncoding, InterceptedService, StdError, http};
            use tonic::service::Interceptor;

            use crate::$package::*;

            #[derive(Debug, Clone)]
            pub struct $client<T>(Grpc<T>);

            impl<T> $client<T>
            where
                T: GrpcService<tonic::body::Body>,
                T::ResponseBody: Body<Data = Bytes> + Send + 'static,
                <T::ResponseBody as Body>::Error: Into<StdError> + Send,
            {
                pub fn new(inner: T) -> Self {
                    Self(Grpc::new(inner))
                }

                pub fn with_origin(inner: T, origin: http::Uri) -> Self {
                    Self(Grpc::with_origin(inner, origin))
                }

                pub fn with_interceptor<F: Interceptor>(inner: T, interceptor: F) -> $client<InterceptedService<T, F>> {
                    $client(Grpc::new(InterceptedService::new(inner, interceptor)))
                }

                #[must_use]
                pub fn send_compressed(self, encoding: CompressionEncoding) -> Self {
                    Self(self.0.send_compressed(encoding))
                }

                #[must_use]
                pub fn accept_compressed(self, encoding: CompressionEncoding) -> Self {
                    Self(self.0.accept_compressed(encoding))
                }

                #[must_use]
                pub fn max_decoding_message_size(self, limit: usize) -> Self {
                    Self(self.0.max_decoding_message_size(limit))
                }

                #[must_use]
                pub fn max_encoding_message_size(self, limit: usize) -> Self {
                    Self(self.0.max_encoding_message_size(limit))
                }

                $(method!($kind $name $service $method ($input) -> $output);)*
            }
        }
    };
}

macro_rules! method {
    (unary $name:ident $service:literal $method:literal ($input:ty) -> $output:ty) => {
        method!(@ unary $name $service $method into_request(impl tonic::IntoRequest<$input>) -> $output);
    };
    (server_streaming $name:ident $service:literal $method:literal ($input:ty) -> $output:ty) => {
        method!(@ server_streaming $name $service $method into_request(impl tonic::IntoRequest<$input>) -> tonic::Streaming<$output>);
    };
    (streaming $name:ident $service:literal $method:literal ($input:ty) -> $output:ty) => {
        method!(@ streaming $name $service $method
            into_streaming_request(impl tonic::IntoStreamingRequest<Message = $input>) -> tonic::Streaming<$output>);
    };
    (@ $send:ident $name:ident $service:literal $method:literal $convert:ident($request:ty) -> $response:ty) => {
        pub async fn $name(&mut self, request: $request) -> Result<tonic::Response<$response>, tonic::Status> {
            let not_ready = |error: T::Error| tonic::Status::unknown(format!("Service was not ready: {}", error.into()));
            self.0.ready().await.map_err(not_ready)?;
            let mut request = request.$convert();
            request.extensions_mut().insert(tonic::GrpcMethod::new($service, $method));
            let path = http::uri::PathAndQuery::from_static(concat!("/", $service, "/", $method));
            self.0.$send(request, path, tonic_prost::ProstCodec::default()).await
        }
    };
}

//! Lists handlers once, for both the router and the OpenAPI document.

pub(crate) use hub_api_macros::operation;

/// Defines `routes(prefix)`, which serves these handlers, and `Operations`, which describes them.
macro_rules! operations {
    ($($($name:ident)::+),+ $(,)?) => {
        // The caller decides in which crate they are compiled: see `v1::routes`.
        #[inline]
        pub(crate) fn routes(prefix: &str) -> axum::Router<std::sync::Arc<crate::hub::Hub>> {
            axum::Router::new()$(.route(
                &[prefix, $($name)::+::PATH].concat(),
                axum::routing::on($($name)::+::METHOD, $($name)::+),
            ))+
        }

        #[cfg(test)]
        #[derive(utoipa::OpenApi)]
        #[openapi(paths($($($name)::+),+))]
        pub(crate) struct Operations;
    };
}

pub(crate) use operations;

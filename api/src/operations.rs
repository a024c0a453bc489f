//! Lists handlers once, for both the router and the OpenAPI document.

pub(crate) use hub_api_macros::operation;

/// Defines `routes(prefix)`, which serves these handlers, and `Operations`, which describes them. `--release` optimises only the
/// `frequent` ones: the others are compiled in the crate that creates the router.
macro_rules! operations {
    (frequent: [$($($frequent:ident)::+),* $(,)?], rare: [$($($rare:ident)::+),* $(,)?] $(,)?) => {
        #[inline]
        pub(crate) fn routes(prefix: &str) -> axum::Router<std::sync::Arc<crate::hub::Hub>> {
            #[inline(never)]
            fn frequent(_prefix: &str) -> axum::Router<std::sync::Arc<crate::hub::Hub>> {
                axum::Router::new()$(.route(
                    &[_prefix, $($frequent)::+::PATH].concat(),
                    axum::routing::on($($frequent)::+::METHOD, $($frequent)::+),
                ))*
            }

            frequent(prefix)$(.route(
                &[prefix, $($rare)::+::PATH].concat(),
                axum::routing::on($($rare)::+::METHOD, $($rare)::+),
            ))*
        }

        #[cfg(test)]
        #[derive(utoipa::OpenApi)]
        #[openapi(paths($($($frequent)::+,)* $($($rare)::+,)*))]
        pub(crate) struct Operations;
    };
}

pub(crate) use operations;

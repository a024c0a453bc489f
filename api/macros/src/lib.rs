//! Keeps the code that generates the OpenAPI document out of the program, where it would be a quarter of the API. The program
//! serves `api/openapi.json`, and a unit test generates that file from the handlers with utoipa.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Describes a handler, with the arguments of `utoipa::path`. They begin with the method and the path.
///
/// Besides the handler, it defines a type of the same name with the constants `METHOD` and `PATH`.
#[proc_macro_attribute]
pub fn operation(arguments: TokenStream, handler: TokenStream) -> TokenStream {
    let Some(route) = route(arguments.clone(), handler.clone()) else {
        return code(r#"compile_error!("write #[operation(get, path = \"/…\", …)] before a function");"#);
    };
    let mut condition = code("test, utoipa::path");
    condition.extend([Group::new(Delimiter::Parenthesis, arguments)]);
    let mut attribute = code("cfg_attr");
    attribute.extend([Group::new(Delimiter::Parenthesis, condition)]);
    let mut output = code(&format!("{route} #"));
    output.extend([Group::new(Delimiter::Bracket, attribute)]);
    output.extend(handler);
    output
}

/// Stands in for utoipa's derive of this name, and generates nothing.
#[proc_macro_derive(ToSchema, attributes(schema))]
pub fn to_schema(_: TokenStream) -> TokenStream {
    TokenStream::new()
}

/// The type that holds a handler's method and path.
fn route(arguments: TokenStream, handler: TokenStream) -> Option<String> {
    let arguments: Vec<TokenTree> = arguments.into_iter().collect();
    let [TokenTree::Ident(method), _, key, _, path, ..] = arguments.as_slice() else { return None };
    let name = handler.into_iter().skip_while(|token| token.to_string() != "fn").nth(1)?;
    let method = method.to_string().to_uppercase();
    (key.to_string() == "path").then(|| {
        format!(
            "pub(crate) enum {name} {{}}
            impl {name} {{
                pub(crate) const METHOD: axum::routing::MethodFilter = axum::routing::MethodFilter::{method};
                pub(crate) const PATH: &str = {path};
            }}"
        )
    })
}

#[expect(clippy::expect_used, reason = "the compiler reports a macro's panic as an error")]
fn code(text: &str) -> TokenStream {
    text.parse().expect("the text consists of Rust tokens")
}

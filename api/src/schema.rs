//! The derive that describes a type for the OpenAPI document. Only tests generate the document, so only they need utoipa's.

#[cfg(not(test))]
pub(crate) use hub_api_macros::ToSchema;
#[cfg(test)]
pub(crate) use utoipa::ToSchema;

//! What generators of clients need and the handlers' types do not say: that bodies take no unknown fields,
//! that free objects take any, and which enums are closed.
//!
//! In requests the values are closed. In responses any other text is allowed, too, because later versions may
//! add values.

use std::collections::BTreeSet;

use hub_core::message::IdempotencyKey;
use serde_json::json;
use utoipa::openapi::path::{Operation, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::{
    AdditionalProperties, AllOf, AnyOf, AnyOfBuilder, KnownFormat, Object, OneOfBuilder, RefBuilder, Schema,
    SchemaFormat, SchemaType, Type,
};
use utoipa::openapi::{Components, Ref, RefOr, Required, Response};

/// Where schemas are.
pub(super) const SCHEMAS: &str = "#/components/schemas/";
/// The names of services, branches and instances.
const NAME_PATTERN: &str = "^[a-z0-9][a-z0-9._-]*$";
/// The longest of these names.
const MAX_NAME_LEN: usize = 100;

/// Completes all schemas.
pub(super) fn complete(components: &mut Components) {
    let is_set = |schema: &RefOr<Schema>| matches!(schema, RefOr::T(Schema::Object(object)) if object.enum_values.is_some());
    let sets = components.schemas.iter().filter(|(_, schema)| is_set(schema)).map(|(name, _)| name.clone());
    let sets: BTreeSet<String> = sets.collect();

    for (name, schema) in &mut components.schemas {
        let is_request = name.ends_with("Input");
        let RefOr::T(schema) = schema else { continue };

        match schema {
            Schema::AllOf(parts) if is_request => *schema = Schema::Object(merge(parts)),
            Schema::OneOf(choice) if !is_request => {
                // The items exclude each other anyway, and in this form generators for Go need no library.
                let mut any = AnyOf::default();
                (any.items, any.description) = (std::mem::take(&mut choice.items), choice.description.take());
                *schema = Schema::AnyOf(any);
            }
            _ => {}
        }

        for object in objects(schema) {
            if is_request {
                object.additional_properties = Some(Box::new(AdditionalProperties::FreeForm(false)));
            }
            for property in object.properties.values_mut() {
                allow_additional_properties(property);
                if let Some(choice) = EnumProperty::read(property).filter(|choice| sets.contains(&choice.set))
                {
                    *property = if is_request { choice.closed() } else { choice.open() };
                }
            }
        }
    }
}

/// Makes one object of a struct with a flattened, inline field. As parts, each would refuse the fields of the
/// other.
fn merge(parts: &AllOf) -> Object {
    let mut whole = Object::new();
    (whole.description, whole.example) = (parts.description.clone(), parts.example.clone());

    for part in &parts.items {
        let part = match part {
            RefOr::T(Schema::Object(object)) => object.clone(),
            RefOr::T(Schema::AllOf(inner)) => merge(inner),
            _ => panic!("a flattened field of a request needs `schema(inline)`"),
        };
        whole.properties.extend(part.properties);
        whole.required.extend(part.required);
    }
    whole
}

/// The objects that a schema consists of.
pub(super) fn objects(schema: &mut Schema) -> Box<dyn Iterator<Item = &mut Object> + '_> {
    match schema {
        Schema::Object(object) => Box::new(std::iter::once(object)),
        Schema::AllOf(parts) => Box::new(parts.items.iter_mut().filter_map(|part| match part {
            RefOr::T(Schema::Object(object)) => Some(object),
            _ => None,
        })),
        _ => Box::new(std::iter::empty()),
    }
}

/// A property that holds one value of a set.
struct EnumProperty {
    set: String,
    description: Option<String>,
    nullable: bool,
}

impl EnumProperty {
    /// Reads a property whose type is an enumeration.
    fn read(property: &RefOr<Schema>) -> Option<Self> {
        let (item, nullable) = match property {
            RefOr::Ref(_) => (property, false),
            RefOr::T(Schema::OneOf(choice)) => (choice.items.iter().find(|item| !is_null(item))?, true),
            RefOr::T(_) => return None,
        };
        let RefOr::Ref(named) = item else { return None };
        let set = named.ref_location.strip_prefix(SCHEMAS)?.to_owned();
        let description = Some(named.description.clone()).filter(|description| !description.is_empty());
        Some(Self { set, description, nullable })
    }

    /// A schema that takes only the values of the set.
    fn closed(self) -> RefOr<Schema> {
        if !self.nullable {
            let named = RefBuilder::new().ref_location_from_schema_name(self.set);
            return named.description(self.description).into();
        }
        let any = AnyOfBuilder::new().description(self.description).item(Ref::from_schema_name(self.set));
        any.item(Object::with_type(Type::Null)).into()
    }

    /// A schema that takes any text, in the set or not.
    ///
    /// In this form, openapi-generator gives the field the enum's type. For "the enum or a string", it makes
    /// a wrapper that equals no value of the enum.
    fn open(self) -> RefOr<Schema> {
        let known = Ref::from_schema_name(self.set);
        let mut unknown = Object::with_type(SchemaType::AnyValue);
        // utoipa has no field for this keyword.
        unknown.extensions.get_or_insert_default().insert("not".to_owned(), json!(known));

        let kind = if self.nullable {
            SchemaType::from_iter([Type::String, Type::Null])
        } else {
            Type::String.into()
        };
        OneOfBuilder::new().schema_type(kind).description(self.description).item(known).item(unknown).into()
    }
}

/// Completes the parameters and the body of an operation.
pub(super) fn complete_operation(operation: &mut Operation) {
    for parameter in operation.parameters.iter_mut().flatten() {
        let RefOr::T(parameter) = parameter else { continue };
        let Some(RefOr::T(Schema::Object(schema))) = &mut parameter.schema else { continue };
        if let SchemaType::Array(kinds) = &schema.schema_type {
            // A header is there or not, but never null.
            let kind = kinds.iter().find(|kind| **kind != Type::Null).cloned();
            schema.schema_type = kind.map_or(SchemaType::AnyValue, SchemaType::Type);
        }
        match (parameter.name.as_str(), &parameter.parameter_in) {
            ("Idempotency-Key", ParameterIn::Header) => {
                (schema.min_length, schema.max_length) = (Some(1), Some(IdempotencyKey::MAX_CHARS));
            }
            (name, ParameterIn::Path) if schema.format.is_none() => {
                (schema.min_length, schema.max_length) = (Some(1), Some(MAX_NAME_LEN));
                schema.pattern = Some(NAME_PATTERN.to_owned());
                schema.example = matches!(name, "name" | "service").then(|| "demo".into());
            }
            ("target_service" | "sender_service" | "service" | "participant", ParameterIn::Query) => {
                (schema.max_length, schema.pattern) = (Some(MAX_NAME_LEN), Some(NAME_PATTERN.to_owned()));
            }
            _ => {}
        }
    }
    for response in operation.responses.responses.values_mut() {
        let RefOr::T(response) = response else { continue };
        let Some(RefOr::T(file)) = response.content.get_mut("application/octet-stream") else { continue };
        let mut bytes = Object::with_type(Type::String);
        bytes.format = Some(SchemaFormat::KnownFormat(KnownFormat::Binary));
        file.schema = Some(bytes.into());
    }
    let Some(RefOr::T(body)) = &mut operation.request_body else { return };
    for content in body.content.values_mut() {
        let RefOr::T(content) = content else { continue };
        let Some(RefOr::T(Schema::OneOf(choice))) = &content.schema else { continue };
        // Null means the same as no body, so clients need no type for it.
        content.schema = choice.items.iter().find(|item| !is_null(item)).cloned();
        body.required = Some(Required::False);
    }
}

/// A read whose answer has an `ETag` takes `If-None-Match`.
pub(super) fn add_if_none_match(operation: &mut Operation) {
    let Some(RefOr::T(shown)) = operation.responses.responses.get("200") else { return };
    if !shown.headers.contains_key("ETag") {
        return;
    }
    let unchanged = Response::new("Nothing has changed since the `ETag` in `If-None-Match`.");
    operation.responses.responses.insert("304".to_owned(), RefOr::T(unchanged));
    let if_none_match = ParameterBuilder::new()
        .name("If-None-Match")
        .parameter_in(ParameterIn::Header)
        .description(Some("The `ETag` of an earlier answer: 304 if it is still the same."))
        .schema(Some(Object::with_type(Type::String)));
    operation.parameters.get_or_insert_default().push(RefOr::T(if_none_match.build()));
}

fn is_null(schema: &RefOr<Schema>) -> bool {
    matches!(schema, RefOr::T(Schema::Object(object)) if object.schema_type == SchemaType::Type(Type::Null))
}

/// Lets a free object take any field. Without this, generators make types that take none.
fn allow_additional_properties(schema: &mut RefOr<Schema>) {
    let RefOr::T(Schema::Object(object)) = schema else { return };
    let is_object = match &object.schema_type {
        SchemaType::Type(kind) => *kind == Type::Object,
        SchemaType::Array(kinds) => kinds.contains(&Type::Object),
        SchemaType::AnyValue => false,
    };
    if is_object && object.additional_properties.is_none() {
        object.additional_properties = Some(Box::new(AdditionalProperties::FreeForm(true)));
    }
}

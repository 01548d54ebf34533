//! The schema of the codes in the OpenAPI document.

use std::borrow::Cow;

use serde_json::json;
use utoipa::openapi::RefOr;
use utoipa::openapi::extensions::Extensions;
use utoipa::openapi::schema::{ObjectBuilder, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

use super::Code;

impl ToSchema for Code {
    fn name() -> Cow<'static, str> {
        "ErrorCode".into()
    }
}

impl PartialSchema for Code {
    /// A plain string, so that generated clients accept codes that are added later.
    fn schema() -> RefOr<Schema> {
        let about = "The reason, for programs. More codes may be added: treat one that you \
                     don't know by its HTTP status.";
        let schema = ObjectBuilder::new()
            .schema_type(Type::String)
            .description(Some(about))
            .extensions(Some(Extensions::from_iter([("x-extensible-enum", json!(Self::ALL))])));
        RefOr::T(schema.into())
    }
}

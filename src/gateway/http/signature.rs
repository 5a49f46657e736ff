//! A handler's request and response types, derived from its signature.

use std::marker::PhantomData;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::{Extension, FromRequest, Path, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use schemars::JsonSchema;
use schemars::generate::SchemaGenerator;
use serde_json::{Value, json};

use crate::http::error::Failure;
use crate::http::extract::{JsonBody, Query};
use sensorctl_api::request::Raw;

/// The OpenAPI description of a route, under construction.
pub(super) struct Operation<'a> {
    pub request_schemas: &'a mut SchemaGenerator,
    pub response_schemas: &'a mut SchemaGenerator,
    pub query: Vec<Value>,
    pub body: Option<Value>,
    pub answer: Option<Value>,
}

/// A part of a request.
pub(super) trait Extractor {
    /// The body that it reads, as the table of endpoints names it.
    type Body;

    /// Describes what clients send for this extractor; nothing if they do not supply it.
    fn describe(_operation: &mut Operation<'_>) {}
}

/// An answer.
pub(super) trait Responder {
    /// Its type in the table of endpoints.
    type Answer;

    fn describe(operation: &mut Operation<'_>);
}

/// A handler. `T` lists its extractors, as in axum's own trait.
pub(super) trait Signature<T> {
    type Body;
    type Answer;

    fn describe(operation: &mut Operation<'_>);
}

/// Only a handler's last extractor can read the body.
macro_rules! signature {
    ($($extractor:ident),*; $last:ident) => {
        impl<F, Fut, A, M, $($extractor,)* $last> Signature<(M, $($extractor,)* $last)> for F
        where
            F: FnOnce($($extractor,)* $last) -> Fut,
            Fut: Future<Output = A>,
            A: Responder,
            $($extractor: Extractor,)*
            $last: Extractor,
        {
            type Body = $last::Body;
            type Answer = A::Answer;

            fn describe(operation: &mut Operation<'_>) {
                $($extractor::describe(operation);)*
                $last::describe(operation);
                A::describe(operation);
            }
        }
    };
}
signature!(; T1);
signature!(T1; T2);
signature!(T1, T2; T3);
signature!(T1, T2, T3; T4);

impl<F, Fut, A> Signature<((),)> for F
where
    F: FnOnce() -> Fut,
    Fut: Future<Output = A>,
    A: Responder,
{
    type Body = ();
    type Answer = A::Answer;

    fn describe(operation: &mut Operation<'_>) {
        A::describe(operation);
    }
}

impl<S> Extractor for State<S> {
    type Body = ();
}

impl<S> Extractor for Extension<S> {
    type Body = ();
}

impl Extractor for HeaderMap {
    type Body = ();
}

/// Path parameters are described by the route's path.
impl<P> Extractor for Path<P> {
    type Body = ();
}

impl<Q: JsonSchema> Extractor for Query<Q> {
    type Body = ();

    fn describe(operation: &mut Operation<'_>) {
        let schema = Q::json_schema(operation.request_schemas).to_value();
        let required = schema["required"].as_array().cloned().unwrap_or_default();
        for (name, schema) in schema["properties"].as_object().into_iter().flatten() {
            let is_required = required.iter().any(|one| one == name);
            operation.query.push(json!({
                "name": name, "in": "query", "description": schema["description"], "required": is_required,
                "schema": schema,
            }));
        }
    }
}

impl<B: JsonSchema> Extractor for JsonBody<B> {
    type Body = B;

    fn describe(operation: &mut Operation<'_>) {
        let schema = operation.request_schemas.subschema_for::<B>();
        operation.body = Some(json!({ "required": true, "content": { "application/json": { "schema": schema } } }));
    }
}

impl Extractor for Bytes {
    type Body = Raw;

    fn describe(operation: &mut Operation<'_>) {
        operation.body = Some(json!({ "required": true, "content": { "application/octet-stream": { "schema": {
            "type": "string", "format": "binary",
        } } } }));
    }
}

impl Extractor for Body {
    type Body = Raw;

    fn describe(operation: &mut Operation<'_>) {
        Bytes::describe(operation);
    }
}

impl<T: Extractor, E> Extractor for Result<T, E> {
    type Body = T::Body;

    fn describe(operation: &mut Operation<'_>) {
        T::describe(operation);
    }
}

/// The raw bytes of a JSON body of this type, for handlers that parse it themselves.
pub(super) struct JsonBytes<B> {
    pub bytes: Bytes,
    like: PhantomData<fn() -> B>,
}

impl<B> From<Bytes> for JsonBytes<B> {
    fn from(bytes: Bytes) -> Self {
        Self { bytes, like: PhantomData }
    }
}

impl<B, S: Send + Sync> FromRequest<S> for JsonBytes<B> {
    type Rejection = <Bytes as FromRequest<S>>::Rejection;

    async fn from_request(request: Request, state: &S) -> Result<Self, Self::Rejection> {
        Ok(Bytes::from_request(request, state).await?.into())
    }
}

impl<B: JsonSchema> Extractor for JsonBytes<B> {
    type Body = Raw;

    fn describe(operation: &mut Operation<'_>) {
        JsonBody::<B>::describe(operation);
    }
}

impl<A: JsonSchema> Responder for Json<A> {
    type Answer = A;

    fn describe(operation: &mut Operation<'_>) {
        let mut schema = operation.response_schemas.subschema_for::<A>();
        // Write the match-all schema as `{}`: some client generators do not support `true`.
        schema.ensure_object();
        operation.answer =
            Some(json!({ "description": "done", "content": { "application/json": { "schema": schema } } }));
    }
}

/// An answer in the form that the client has asked for.
pub(super) enum JsonOrCsv<A> {
    Json(A),
    /// The JSON of an `A`, which may still be in the making.
    JsonBody(Body),
    Csv(Body),
}

impl<A: serde::Serialize> axum::response::IntoResponse for JsonOrCsv<A> {
    fn into_response(self) -> Response {
        match self {
            Self::Json(answer) => {
                // These answers have megabytes, and a vector takes small writes faster than the buffer of `Json`.
                Self::JsonBody(serde_json::to_vec(&answer).expect("an answer is JSON").into()).into_response()
            }
            Self::JsonBody(body) => ([(axum::http::header::CONTENT_TYPE, "application/json")], body).into_response(),
            Self::Csv(body) => ([(axum::http::header::CONTENT_TYPE, "text/csv; charset=utf-8")], body).into_response(),
        }
    }
}

impl<A: JsonSchema> Responder for JsonOrCsv<A> {
    type Answer = A;

    fn describe(operation: &mut Operation<'_>) {
        <Json<A> as Responder>::describe(operation);
        if let Some(answer) = &mut operation.answer {
            answer["content"]["text/csv"] = json!({ "schema": { "type": "string" } });
        }
    }
}

impl Responder for &'static str {
    type Answer = Raw;

    fn describe(operation: &mut Operation<'_>) {
        operation.answer =
            Some(json!({ "description": "a word", "content": { "text/plain": { "schema": { "type": "string" } } } }));
    }
}

impl Responder for StatusCode {
    type Answer = Raw;

    fn describe(_: &mut Operation<'_>) {}
}

impl Responder for Response {
    type Answer = Raw;

    fn describe(_: &mut Operation<'_>) {}
}

impl<A: Responder> Responder for Result<A, Failure> {
    type Answer = A::Answer;

    fn describe(operation: &mut Operation<'_>) {
        A::describe(operation);
    }
}

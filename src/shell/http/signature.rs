//! A handler's request and response types, derived from its signature.

use std::marker::PhantomData;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::{Extension, FromRequest, Path, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Response, Sse};
use schemars::JsonSchema;
use schemars::generate::SchemaGenerator;
use serde_json::{Value, json};

use crate::http::error::Failure;
use crate::http::extract::{JsonBody, Query};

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
    /// Describes what clients send for this extractor; nothing if they do not supply it.
    fn describe(_told: &mut Operation<'_>) {}
}

/// An answer.
pub(super) trait Responder {
    fn describe(operation: &mut Operation<'_>);
}

/// A handler. `T` lists its extractors, as in axum's own trait.
pub(super) trait Signature<T> {
    fn describe(operation: &mut Operation<'_>);
}

macro_rules! signature {
    ($($request_schemas:ident),*) => {
        impl<F, Fut, A, M, $($request_schemas),*> Signature<(M, $($request_schemas,)*)> for F
        where
            F: FnOnce($($request_schemas),*) -> Fut,
            Fut: Future<Output = A>,
            A: Responder,
            $($request_schemas: Extractor,)*
        {
            fn describe(operation: &mut Operation<'_>) {
                $($request_schemas::describe(operation);)*
                A::describe(operation);
            }
        }
    };
}
signature!(T1);
signature!(T1, T2);
signature!(T1, T2, T3);
signature!(T1, T2, T3, T4);

impl<F, Fut, A> Signature<((),)> for F
where
    F: FnOnce() -> Fut,
    Fut: Future<Output = A>,
    A: Responder,
{
    fn describe(operation: &mut Operation<'_>) {
        A::describe(operation);
    }
}

impl<S> Extractor for State<S> {}
impl<S> Extractor for Extension<S> {}
impl Extractor for HeaderMap {}
/// Path parameters are described by the route's path.
impl<P> Extractor for Path<P> {}

impl<Q: JsonSchema> Extractor for Query<Q> {
    fn describe(operation: &mut Operation<'_>) {
        let schema = Q::json_schema(operation.request_schemas).to_value();
        let required = schema["required"].as_array().cloned().unwrap_or_default();
        for (name, schema) in schema["properties"].as_object().into_iter().flatten() {
            let is_required = required.iter().any(|one| one == name);
            operation.query.push(json!({ "name": name, "in": "query", "required": is_required, "schema": schema }));
        }
    }
}

impl<B: JsonSchema> Extractor for JsonBody<B> {
    fn describe(operation: &mut Operation<'_>) {
        let schema = operation.request_schemas.subschema_for::<B>();
        operation.body = Some(json!({ "required": true, "content": { "application/json": { "schema": schema } } }));
    }
}

impl Extractor for Bytes {
    fn describe(operation: &mut Operation<'_>) {
        operation.body = Some(json!({ "required": true, "content": { "application/octet-stream": { "schema": {
            "type": "string", "format": "binary",
        } } } }));
    }
}

impl Extractor for Body {
    fn describe(operation: &mut Operation<'_>) {
        Bytes::describe(operation);
    }
}

impl<T: Extractor, E> Extractor for Result<T, E> {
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
    fn describe(operation: &mut Operation<'_>) {
        JsonBody::<B>::describe(operation);
    }
}

impl<A: JsonSchema> Responder for Json<A> {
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
    Csv(Body),
}

impl<A: serde::Serialize> axum::response::IntoResponse for JsonOrCsv<A> {
    fn into_response(self) -> Response {
        match self {
            Self::Json(answer) => {
                // These answers have megabytes, and a vector takes small writes faster than the buffer of `Json`.
                let body = serde_json::to_vec(&answer).expect("an answer is JSON");
                ([(axum::http::header::CONTENT_TYPE, "application/json")], body).into_response()
            }
            Self::Csv(body) => ([(axum::http::header::CONTENT_TYPE, "text/csv; charset=utf-8")], body).into_response(),
        }
    }
}

impl<A: JsonSchema> Responder for JsonOrCsv<A> {
    fn describe(operation: &mut Operation<'_>) {
        <Json<A> as Responder>::describe(operation);
        operation
            .answer
            .iter_mut()
            .for_each(|answer| answer["content"]["text/csv"] = json!({ "schema": { "type": "string" } }));
    }
}

impl<S> Responder for Sse<S> {
    fn describe(operation: &mut Operation<'_>) {
        operation.answer = Some(json!({ "description": "events", "content": { "text/event-stream": {} } }));
    }
}

impl Responder for &'static str {
    fn describe(operation: &mut Operation<'_>) {
        operation.answer =
            Some(json!({ "description": "a word", "content": { "text/plain": { "schema": { "type": "string" } } } }));
    }
}

impl Responder for StatusCode {
    fn describe(_: &mut Operation<'_>) {}
}

impl Responder for Response {
    fn describe(_: &mut Operation<'_>) {}
}

impl<A: Responder> Responder for Result<A, Failure> {
    fn describe(operation: &mut Operation<'_>) {
        A::describe(operation);
    }
}

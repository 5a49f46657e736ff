//! What a handler takes and answers, read from its signature.

use std::marker::PhantomData;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::{Extension, FromRequest, Path, Query, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Response, Sse};
use schemars::JsonSchema;
use schemars::generate::SchemaGenerator;
use serde_json::{Value, json};

use crate::http::error::Failure;
use crate::http::watch::Live;

/// What is known of a route so far, as OpenAPI says it.
pub(super) struct Told<'a> {
    pub taken: &'a mut SchemaGenerator,
    pub answered: &'a mut SchemaGenerator,
    pub query: Vec<Value>,
    pub body: Option<Value>,
    pub answer: Option<Value>,
}

/// A part of a request.
pub(super) trait Taken {
    /// Tells what clients send for it; nothing if that is not theirs to say.
    fn tell(_told: &mut Told<'_>) {}
}

/// An answer.
pub(super) trait Answered {
    fn tell(told: &mut Told<'_>);
}

/// A handler. `T` is made of what it takes, as in axum's own trait.
pub(super) trait Signature<T> {
    fn tell(told: &mut Told<'_>);
}

macro_rules! signature {
    ($($taken:ident),*) => {
        impl<F, Fut, A, M, $($taken),*> Signature<(M, $($taken,)*)> for F
        where
            F: FnOnce($($taken),*) -> Fut,
            Fut: Future<Output = A>,
            A: Answered,
            $($taken: Taken,)*
        {
            fn tell(told: &mut Told<'_>) {
                $($taken::tell(told);)*
                A::tell(told);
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
    A: Answered,
{
    fn tell(told: &mut Told<'_>) {
        A::tell(told);
    }
}

impl<S> Taken for State<S> {}
impl<S> Taken for Extension<S> {}
impl Taken for HeaderMap {}
/// The path itself names them.
impl<P> Taken for Path<P> {}

impl<Q: JsonSchema> Taken for Query<Q> {
    fn tell(told: &mut Told<'_>) {
        let schema = Q::json_schema(told.taken).to_value();
        let required = schema["required"].as_array().cloned().unwrap_or_default();
        for (name, schema) in schema["properties"].as_object().into_iter().flatten() {
            let is_required = required.iter().any(|one| one == name);
            told.query.push(json!({ "name": name, "in": "query", "required": is_required, "schema": schema }));
        }
    }
}

impl<B: JsonSchema> Taken for Json<B> {
    fn tell(told: &mut Told<'_>) {
        let schema = told.taken.subschema_for::<B>();
        told.body = Some(json!({ "required": true, "content": { "application/json": { "schema": schema } } }));
    }
}

impl Taken for Bytes {
    fn tell(told: &mut Told<'_>) {
        told.body = Some(json!({ "required": true, "content": { "application/octet-stream": { "schema": {
            "type": "string", "format": "binary",
        } } } }));
    }
}

impl Taken for Body {
    fn tell(told: &mut Told<'_>) {
        Bytes::tell(told);
    }
}

impl<T: Taken, E> Taken for Result<T, E> {
    fn tell(told: &mut Told<'_>) {
        T::tell(told);
    }
}

/// The bytes of a body that is JSON of this type, for whoever reads them in a way of their own.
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

impl<B: JsonSchema> Taken for JsonBytes<B> {
    fn tell(told: &mut Told<'_>) {
        <Json<B> as Taken>::tell(told);
    }
}

impl<A: JsonSchema> Answered for Json<A> {
    fn tell(told: &mut Told<'_>) {
        let mut schema = told.answered.subschema_for::<A>();
        // Anything is `{}`: not every maker of clients knows `true`.
        schema.ensure_object();
        told.answer = Some(json!({ "description": "done", "content": { "application/json": { "schema": schema } } }));
    }
}

impl Answered for Live {
    fn tell(told: &mut Told<'_>) {
        <Sse<()> as Answered>::tell(told);
    }
}

impl<S> Answered for Sse<S> {
    fn tell(told: &mut Told<'_>) {
        told.answer = Some(json!({ "description": "events", "content": { "text/event-stream": {} } }));
    }
}

impl Answered for &'static str {
    fn tell(told: &mut Told<'_>) {
        told.answer =
            Some(json!({ "description": "a word", "content": { "text/plain": { "schema": { "type": "string" } } } }));
    }
}

impl Answered for StatusCode {
    fn tell(_: &mut Told<'_>) {}
}

impl Answered for Response {
    fn tell(_: &mut Told<'_>) {}
}

impl<A: Answered> Answered for Result<A, Failure> {
    fn tell(told: &mut Told<'_>) {
        A::tell(told);
    }
}

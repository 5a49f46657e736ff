//! Extractors that answer a malformed request with a [`Failure`], like every other error of the API.

use axum::Json;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::Uri;
use axum::http::request::Parts;
use serde::de::DeserializeOwned;

use crate::http::error::Failure;

/// The parameters of the query string.
pub(super) struct Query<T>(pub T);

/// A body of JSON.
pub(super) struct JsonBody<T>(pub T);

impl<T: DeserializeOwned> Query<T> {
    pub(super) fn of(uri: &Uri) -> Result<Self, Failure> {
        let query = axum::extract::Query::try_from_uri(uri).map_err(|error| Failure::bad_request(error.body_text()))?;
        Ok(Self(query.0))
    }
}

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Failure;

    async fn from_request_parts(head: &mut Parts, _: &S) -> Result<Self, Failure> {
        Self::of(&head.uri)
    }
}

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = Failure;

    async fn from_request(request: Request, state: &S) -> Result<Self, Failure> {
        let body = Json::from_request(request, state).await.map_err(|error| Failure::bad_request(error.body_text()))?;
        Ok(Self(body.0))
    }
}

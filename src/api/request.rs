//! Requests to the API, built from the rows of [`endpoints`](super::endpoints).

use std::borrow::Cow;
use std::fmt::Display;
use std::marker::PhantomData;

use axum::body::Bytes;
use axum::http::Method;
use serde::Serialize;

use sensorctl_core::data::roster::Role;
use sensorctl_values::spelling::encode;

/// A request without its types.
#[derive(Clone, Debug)]
pub struct Request {
    pub method: Method,
    /// With the query string.
    pub path: Cow<'static, str>,
    /// The role that its endpoint needs.
    pub role: Option<Role>,
    pub body: Bytes,
}

/// A request that still needs a body of type `B`, and is answered by an `A`.
#[derive(Clone, Debug)]
pub struct Endpoint<B, A> {
    pub request: Request,
    pub summary: &'static str,
    types: PhantomData<fn(B) -> A>,
}

/// A request that is ready to be sent.
pub type Call<A> = Endpoint<(), A>;

/// In place of the type of a body or an answer: bytes that sender and receiver interpret themselves.
#[derive(Clone, Debug)]
pub enum Raw {}

impl Request {
    /// A `GET` of any path.
    pub fn get(path: &str) -> Self {
        Self { method: Method::GET, path: path.to_owned().into(), role: None, body: Bytes::new() }
    }
}

impl<B, A> Endpoint<B, A> {
    pub(super) const fn new(method: Method, path: &'static str, role: Option<Role>, summary: &'static str) -> Self {
        let request = Request { method, path: Cow::Borrowed(path), role, body: Bytes::new() };
        Self { request, summary, types: PhantomData }
    }

    /// Fills in the path's next `{parameter}`.
    pub fn at(mut self, value: impl Display) -> Self {
        let path = self.request.path.to_mut();
        let (start, end) = path.find('{').zip(path.find('}')).expect("the path has another parameter");
        // A `/` in a name is not a path separator.
        path.replace_range(start..=end, &encode(&value.to_string()).replace('/', "%2F"));
        self
    }

    /// Adds a query parameter.
    pub fn with(self, name: &str, value: impl Display) -> Self {
        self.with_encoded(&format!("{name}={}", encode(&value.to_string())))
    }

    /// Adds a query parameter if it has a value.
    pub fn with_some(self, name: &str, value: Option<impl Display>) -> Self {
        value.into_iter().fold(self, |endpoint, value| endpoint.with(name, value))
    }

    /// Adds a part of a query string, such as `a=1&b=2`.
    pub fn with_encoded(mut self, parameters: &str) -> Self {
        let path = self.request.path.to_mut();
        for parameter in parameters.split('&').filter(|parameter| !parameter.is_empty()) {
            path.push(if path.contains('?') { '&' } else { '?' });
            path.push_str(parameter);
        }
        self
    }

    /// Has the gateway that is asked pass the request on to this one.
    pub fn via(mut self, gateway: &str) -> Self {
        self.request.path = format!("/via/{gateway}{}", self.request.path).into();
        self
    }

    /// Sets the body.
    pub fn body(self, body: &B) -> Call<A>
    where
        B: Serialize,
    {
        self.retyped::<Raw, A>().json(body)
    }

    pub(super) fn retyped<C, D>(self) -> Endpoint<C, D> {
        Endpoint { request: self.request, summary: self.summary, types: PhantomData }
    }
}

impl<A> Endpoint<Raw, A> {
    /// Sets the body to these bytes.
    pub fn bytes(mut self, body: impl Into<Bytes>) -> Call<A> {
        self.request.body = body.into();
        self.retyped()
    }

    /// Sets the body to this JSON.
    pub fn json(self, body: &impl Serialize) -> Call<A> {
        self.bytes(serde_json::to_vec(body).expect("a request is JSON"))
    }
}

impl Call<Raw> {
    /// For a caller that knows the answer to be one JSON document.
    pub fn answered_by<A>(self) -> Call<A> {
        self.retyped()
    }
}

#[cfg(test)]
mod tests {
    use crate::endpoints;

    #[test]
    fn names_cannot_change_the_path_or_add_parameters() {
        let block = endpoints::BLOCK.at("a/{b}?").at("c").at(7).with("x", "1&y=2").with_some("z", None::<u8>);
        let path = block.with_encoded("&here=true").via("gw-2").request.path;
        assert_eq!(path, "/via/gw-2/v1/history/blocks/a%2F%7Bb%7D%3F/c/7?x=1%26y%3D2&here=true");
    }
}

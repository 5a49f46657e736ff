//! The paths of the API. Each needs a role: a route without one cannot be written down.

use axum::handler::Handler;
use axum::http::Method;
use axum::routing::{MethodFilter, on};
use axum::{Router, middleware};

use crate::http::lasting::Places;
use crate::http::openapi::Route;
use crate::http::signature::{Signature, Told};
use crate::http::{Api, access, body, error, lasting, page};
use sensorctl_core::roster::Role;

/// Routes with the roles that they need. Only these become the API's router, and its description.
#[derive(Default)]
pub(super) struct Routes {
    router: Router<Api>,
    listed: Vec<Route>,
    /// Places for requests that last.
    places: Places,
}

impl Routes {
    /// A `GET` for everybody, which tells nothing but that the gateway runs.
    pub fn open<H: Handler<T, Api> + Signature<T>, T: 'static>(self, path: &'static str, handler: H) -> Self {
        self.add(Method::GET, path, None, H::tell, handler.layer(middleware::from_fn(body::whole)))
    }

    /// The `POST` by which somebody comes in who has no role yet.
    pub fn enter<H: Handler<T, Api> + Signature<T>, T: 'static>(self, path: &'static str, handler: H) -> Self {
        self.add(Method::POST, path, None, H::tell, handler.layer(middleware::from_fn(body::whole)))
    }

    /// A `GET` for who may read.
    pub fn read<H: Handler<T, Api> + Signature<T>, T: 'static>(self, path: &'static str, handler: H) -> Self {
        self.add(Method::GET, path, Some(Role::Read), H::tell, handler.layer(middleware::from_fn(body::whole)))
    }

    /// The same where the answer may go on for days.
    pub fn watch<H: Handler<T, Api> + Signature<T>, T: 'static>(self, path: &'static str, handler: H) -> Self {
        let lasting = middleware::from_fn_with_state(self.places.clone(), lasting::place);
        let handler = handler.layer(lasting).layer(middleware::from_fn(body::whole));
        self.add(Method::GET, path, Some(Role::Read), H::tell, handler)
    }

    /// A `POST` of readings, for who may write.
    pub fn write<H: Handler<T, Api> + Signature<T>, T: 'static>(self, path: &'static str, handler: H) -> Self {
        self.add(Method::POST, path, Some(Role::Write), H::tell, handler.layer(middleware::from_fn(body::whole)))
    }

    /// The same where the body may go on for days.
    pub fn write_stream<H: Handler<T, Api> + Signature<T>, T: 'static>(self, path: &'static str, handler: H) -> Self {
        let lasting = middleware::from_fn_with_state(self.places.clone(), lasting::place);
        self.add(Method::POST, path, Some(Role::Write), H::tell, handler.layer(lasting))
    }

    /// A command for administrators.
    pub fn admin<H: Handler<T, Api> + Signature<T>, T: 'static>(
        self,
        method: Method,
        path: &'static str,
        handler: H,
    ) -> Self {
        self.add(method, path, Some(Role::Admin), H::tell, handler.layer(middleware::from_fn(body::whole)))
    }

    fn add<H: Handler<T, Api>, T: 'static>(
        mut self,
        method: Method,
        path: &'static str,
        role: Option<Role>,
        told: fn(&mut Told<'_>),
        handler: H,
    ) -> Self {
        let filter = MethodFilter::try_from(method.clone()).expect("a method that axum routes");
        let methods = match role {
            Some(role) => on(filter, handler.layer(middleware::from_fn_with_state(role, access::admit))),
            None => on(filter, handler),
        };
        self.router = self.router.route(path, methods);
        self.listed.push(Route { method, path, role, told });
        self
    }

    /// All of them.
    pub fn into_listed(self) -> Vec<Route> {
        self.listed
    }

    /// The router of all routes. Where there is none it has the page for browsers, or says what is wrong.
    pub fn into_router(self) -> Router<Api> {
        let whole = middleware::from_fn(body::whole);
        let router = self.router.fallback(page::or_no_such_path.layer(whole.clone()));
        router.method_not_allowed_fallback(error::no_such_method.layer(whole))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_may_read_changes_nothing_and_who_may_write_writes_readings_alone() {
        let routes = crate::http::routes();
        let open: Vec<&str> =
            routes.listed.iter().filter(|route| route.role.is_none()).map(|route| route.path).collect();
        assert_eq!(open, ["/livez", "/readyz", "/ping", "/health", "/v1/sessions"]);
        for Route { method, path, role, .. } in routes.listed {
            let expected = match (method.as_str(), path) {
                (_, "/livez" | "/readyz" | "/ping" | "/health" | "/v1/sessions") => None,
                ("GET", _) => Some(Role::Read),
                ("POST", "/v1/readings" | "/v1/readings/stream" | "/write" | "/api/v2/write" | "/query") => {
                    Some(Role::Write)
                }
                _ => Some(Role::Admin),
            };
            assert_eq!(role, expected, "{method} {path}");
        }
    }
}

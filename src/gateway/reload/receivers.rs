//! The receivers of a gateway, which a reload replaces.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::alarms::Notifier;
use sensorctl_core::data::alarm::notification::Notification;
use sensorctl_runtime::runner::Notify;

/// The current notifier. In-flight messages stay with the previous notifier. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Receivers(Arc<Mutex<Notifier>>);

impl Receivers {
    pub(crate) fn new(notifier: Notifier) -> Self {
        Self(Arc::new(Mutex::new(notifier)))
    }

    pub(crate) fn current(&self) -> Notifier {
        self.0.lock().clone()
    }

    pub(super) fn replace(&self, notifier: Notifier) {
        *self.0.lock() = notifier;
    }
}

impl Notify for Receivers {
    fn notify<'a>(&'a self, notification: &'a Notification) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move { self.current().notify(notification).await })
    }
}

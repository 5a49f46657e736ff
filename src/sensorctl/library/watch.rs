//! Readings as they change.

use crate::{Error, Reading};
use sensorctl_cli::verbs::watch::{self, Events};

/// The changes of readings, from [`Client::watch`](crate::Client::watch). Dropping it closes the connection.
pub struct Watch {
    /// The error once the connection is lost.
    events: Result<Events, Error>,
}

/// What a [`Watch`] reports.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum WatchEvent {
    /// The latest reading of a channel. The same one may come twice.
    Reading(Reading),
    /// This many changes were dropped, since the program has read too slowly. The watch goes on, and
    /// [`Client::get`](crate::Client::get) has the latest readings.
    Missed(u64),
    /// The readings of this region are missing until it can be reached again. The watch goes on.
    RegionUnreachable(String),
}

impl Watch {
    pub(crate) fn new(events: Events) -> Self {
        Self { events: Ok(events) }
    }

    /// Waits for the next event. It is safe to cancel, as in `tokio::select!`.
    ///
    /// # Errors
    /// [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) if the connection is lost, or the gateway has been
    /// silent for 20 s. All later calls fail too: begin a new watch.
    pub async fn next(&mut self) -> Result<WatchEvent, Error> {
        let events = self.events.as_mut().map_err(|error| error.clone())?;
        let event = events.next().await.map(WatchEvent::of).map_err(Error::of_command);
        if let Err(error) = &event {
            self.events = Err(error.clone());
        }
        event
    }
}

impl WatchEvent {
    fn of(event: watch::WatchEvent) -> Self {
        match event {
            watch::WatchEvent::Reading(row) => Self::Reading(Reading::of(*row)),
            watch::WatchEvent::Missed(count) => Self::Missed(count),
            watch::WatchEvent::Unreachable(region) => Self::RegionUnreachable(region),
        }
    }
}

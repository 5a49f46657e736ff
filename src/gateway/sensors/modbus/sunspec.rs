//! Finds the SunSpec models of a device, and reads them.
//!
//! The holding registers begin with `SunS`. Then come the models, each after its id and its length, and the id 0xFFFF ends them.
//! A model is read at once if it fits a request, so that values and their scale factors belong together.

use crate::connect::modbus::{Device, ReadError, Refusal};
use crate::sensors::feed::Feed;
use sensorctl_formats::description::Identity;
use sensorctl_formats::names::channel_of;
use sensorctl_formats::profile::{Profiles, Transport};
use sensorctl_formats::registers::Table;
use sensorctl_formats::{Readings, sunspec};

/// Possible addresses of the `SunS` marker.
const BASES: [u16; 3] = [40_000, 0, 50_000];
const MARKER: [u16; 2] = [0x5375, 0x6E53];
const END: u16 = 0xFFFF;
/// Maximum models per device.
const MODELS_MAX: usize = 100;

/// The models of one device.
pub(super) struct Models<'a> {
    prefix: &'a str,
    /// The device's identity if it has no serial number.
    address: &'a Identity,
    profiles: &'a Profiles,
    /// Empty until they are found, and again after a failure: another device may answer then.
    found: Vec<Model>,
}

struct Model {
    id: u16,
    first: u16,
    length: u16,
    /// The prefixes of its channels and of its sensors' identities.
    name: String,
    identity: Identity,
    maker: String,
}

/// Why the SunSpec models of a device, or one of them, cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum SunspecError {
    #[error(transparent)]
    Device(#[from] ReadError),
    #[error("there is no SunSpec marker at holding 40000, 0 or 50000; turn SunSpec on in the device, and check `unit`")]
    NoMarker,
    #[error("the SunSpec model at holding {at}: {error}")]
    ModelHeader { at: u16, error: ReadError },
    #[error("it has no SunSpec model of an inverter, a meter or storage; name its registers in `read`")]
    NoKnownModel,
    #[error("SunSpec model {id}: {error}")]
    Model { id: u16, error: ReadError },
    #[error("its SunSpec models hold no value")]
    NoValues,
}

impl<'a> Models<'a> {
    pub(super) fn new(prefix: &'a str, address: &'a Identity, profiles: &'a Profiles) -> Self {
        Self { prefix, address, profiles, found: Vec::new() }
    }

    /// Adds a reading for each point with a value, and an error for each model that cannot be read.
    pub(super) async fn read(
        &mut self,
        device: &Device,
        feed: &Feed,
        readings: &mut Readings,
        refused: &mut Vec<String>,
    ) -> Result<(), SunspecError> {
        if self.found.is_empty() {
            self.found = self.discover(device, feed).await?;
        }

        let before = readings.len();
        let mut failures = Vec::new();
        for model in &self.found {
            match registers(device, model.first, model.length).await {
                Ok(words) => readings.extend(sunspec::points(model.id, &words).into_iter().map(|point| {
                    let mut sensor =
                        self.profiles.describe(Transport::Sunspec, [&model.maker, &point.name], Some(point.value));
                    sensor.unit = sensor.unit.or_else(|| (!point.unit.is_empty()).then(|| point.unit.to_owned()));
                    sensor.identity = Some(model.identity.below(&point.name));
                    let channel = channel_of(model.name.split('/').chain(point.name.split('/')));
                    (channel, sensor.reading_of(point.value, feed.now()))
                })),
                Err(error) => failures.push(SunspecError::Model { id: model.id, error }),
            }
        }

        if readings.len() == before {
            self.found.clear();
            return Err(failures.into_iter().next().unwrap_or(SunspecError::NoValues));
        }
        refused.extend(failures.iter().map(ToString::to_string));
        Ok(())
    }

    /// Walks the device's chain of models, and returns the supported ones.
    async fn discover(&self, device: &Device, feed: &Feed) -> Result<Vec<Model>, SunspecError> {
        let mut next = base(device).await?.checked_add(2);
        let mut found = Vec::<Model>::new();
        let mut owner = (String::new(), String::new());
        for _ in 0..MODELS_MAX {
            let Some(at) = next else { break };
            let (id, length) = match registers(device, at, 2).await {
                Ok(head) if head[0] != END && head[0] != 0 => (head[0], head[1]),
                // Some devices have no end marker, or no length behind it.
                Ok(_) | Err(ReadError::Refused(Refusal(2 | 3))) => break,
                Err(error) => return Err(SunspecError::ModelHeader { at, error }),
            };
            let Some(first) = at.checked_add(2).filter(|first| first.checked_add(length).is_some()) else { break };
            next = Some(first + length);

            if id == sunspec::COMMON {
                owner = sunspec::maker_and_serial(&registers(device, first, length).await?);
                continue;
            }
            let Some(kind) = sunspec::kind(id) else {
                feed.skip(
                    &format!("SunSpec model {id}"),
                    &format!("this model is not supported; its registers begin at holding {first}"),
                );
                continue;
            };

            let (name, identity) = match &owner {
                (_, serial) if serial.is_empty() => (format!("{}/{kind}", self.prefix), self.address.clone()),
                (maker, serial) => {
                    (format!("{}/{serial}/{kind}", self.prefix), Identity::worldwide(maker).below(serial))
                }
            };
            // A second model of the same kind differs only in its address.
            let end = if found.iter().any(|model| model.name == name) { format!("-{first}") } else { String::new() };
            found.push(Model {
                id,
                first,
                length,
                name: name + &end,
                identity: identity.below(&format!("{kind}{end}")),
                maker: owner.0.clone(),
            });
        }

        if found.is_empty() { Err(SunspecError::NoKnownModel) } else { Ok(found) }
    }
}

/// Finds the address of the `SunS` marker.
async fn base(device: &Device) -> Result<u16, SunspecError> {
    let mut unanswered = Vec::new();
    for base in BASES {
        match registers(device, base, 2).await {
            Ok(words) if words == MARKER => return Ok(base),
            Ok(_) | Err(ReadError::Refused(_)) => {}
            Err(error @ ReadError::Unanswered(_)) => unanswered.push(error),
            Err(error @ ReadError::Unreachable(_)) => return Err(error.into()),
        }
    }
    Err(if unanswered.len() == BASES.len() { unanswered.remove(0).into() } else { SunspecError::NoMarker })
}

/// Holding registers, in as few requests as it takes. They end at or before the last address.
async fn registers(device: &Device, first: u16, count: u16) -> Result<Vec<u16>, ReadError> {
    let mut words = Vec::new();
    while words.len() < count.into() {
        let part = (usize::from(count) - words.len()).min(Table::Holding.count_max());
        words.extend(device.read(Table::Holding, first + words.len() as u16, part).await?);
    }
    Ok(words)
}

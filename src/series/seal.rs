//! Packs the samples of a tail into the payloads of blocks.
//!
//! Each day (UTC) gets blocks of its own, so late readings are stored with others of their time. Channels with a retention
//! rule are kept apart from the others. A sample that replaces another goes into a later block, so the original is sealed too.

use std::collections::BTreeMap;

use super::{Kind, Sample, Sealed, Series, Source, pack, unpack};

const DAY_MS: u64 = 24 * 3_600_000;
/// Maximum number of versions of a sample in one seal. The earliest ones and the last are kept.
const VERSIONS_MAX: usize = 4;

/// Seals packed samples, which are given in the order of writing.
pub fn seal<'a>(
    payloads: impl IntoIterator<Item = &'a [u8]>,
    retention: impl Fn(&Source) -> Option<u64>,
) -> Vec<Sealed> {
    let mut all = Series::new();
    for payload in payloads {
        // An unreadable payload is foreign or corrupt: skip it, and seal the rest.
        let unpacked = unpack(payload, |_, _| true).unwrap_or_default();
        if all.keys().eq(unpacked.keys()) {
            for (earlier, samples) in all.values_mut().zip(unpacked.into_values()) {
                earlier.extend(samples);
            }
            continue;
        }
        for (source, samples) in unpacked {
            all.entry(source).or_default().extend(samples);
        }
    }

    let mut blocks = BTreeMap::<_, Series>::new();
    for (source, samples) in all {
        let retention = retention(&source);
        let day = |sample: &Sample| sample.time.as_millis() / DAY_MS;
        for (version, mut samples) in by_version(samples).into_iter().enumerate() {
            while let Some(last_day) = samples.last().map(day) {
                let part = match samples.partition_point(|sample| day(sample) < last_day) {
                    0 => std::mem::take(&mut samples),
                    start => samples.split_off(start),
                };
                blocks.entry((last_day, retention, version)).or_default().insert(source.clone(), part);
            }
        }
    }

    blocks.into_values().filter_map(|series| sealed(&series)).collect()
}

/// Groups samples by version: the first version of each timestamp, then the second where there is one, and so on.
fn by_version(mut samples: Vec<Sample>) -> [Vec<Sample>; VERSIONS_MAX] {
    let mut versions: [Vec<Sample>; VERSIONS_MAX] = Default::default();
    if samples.is_sorted_by(|a, b| a.time < b.time) {
        versions[0] = samples;
        return versions;
    }

    samples.sort_by_key(|sample| sample.time);
    let mut version = 0;
    for sample in samples {
        match versions[version].last().filter(|previous| previous.time == sample.time) {
            None => version = 0,
            Some(previous) if !previous.differs_from(&sample) && previous.declared == sample.declared => continue,
            Some(_) if version + 1 < VERSIONS_MAX => version += 1,
            Some(_) => drop(versions[version].pop()),
        }
        versions[version].push(sample);
    }
    versions
}

fn sealed(series: &Series) -> Option<Sealed> {
    let from = series.values().filter_map(|samples| samples.first()).map(|sample| sample.time).min()?;
    let to = series.values().filter_map(|samples| samples.last()).map(|sample| sample.time).max()?;
    let count = series.values().map(|samples| samples.len() as u64).sum();
    Some(Sealed { kind: Kind::Raw, payload: pack(series), from, to, count })
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::reading::Reading;
    use sensorctl_values::time::Wall;

    #[test]
    fn replacements_and_retained_channels_get_blocks_of_their_own() {
        let written = [("a", 1, 1.0), ("a", 2, 2.0), ("a", 1, 1.0), ("a", 2, 3.0), ("fridge", 1, 4.0)];
        let payloads = written.map(|(channel, time, value)| {
            let sample = Sample::from(&Reading::new(value, Wall::from_millis(time)));
            pack(&Series::from([(("gw-1".parse().unwrap(), channel.parse().unwrap()), vec![sample])]))
        });
        let blocks =
            seal(payloads.iter().map(Vec::as_slice), |(_, channel)| (channel.as_str() == "fridge").then_some(1));
        let values = |block: &Sealed| -> Vec<f64> {
            unpack(&block.payload, |_, _| true).unwrap().values().flatten().filter_map(|it| it.value).collect()
        };
        assert_eq!(blocks.iter().map(values).collect::<Vec<_>>(), [vec![1.0, 2.0], vec![3.0], vec![4.0]]);
    }
}

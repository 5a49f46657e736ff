//! Readings as Parquet files for analysts, in a folder or in S3: a file for each block of the history.
//!
//! The file's name tells the block, and the same block makes the same bytes. So it does not matter who writes it, or how often.

use crate::config::files::Destination;
use crate::config::outputs::OutputConfig;
use crate::connect::folder::Folder;
use crate::connect::parquet;
use crate::connect::s3::Bucket;
use crate::outputs::deliver::{Down, Output, Sent};
use crate::outputs::points::Point;
use sensorctl_core::id::RegionId;
use sensorctl_core::params::Params;
use sensorctl_core::series::{Header, Series};
use sensorctl_core::time::Wall;
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::task;

/// Digits of a store's name in that of a file: enough for stores of one gateway.
const STORE_DIGITS: usize = 8;

pub struct Parquet {
    region: RegionId,
    clock: Clock,
    target: Target,
}

enum Target {
    Folder(Folder),
    /// With what the keys begin with.
    Bucket(Box<Bucket>, String),
}

impl Parquet {
    /// Writes nothing yet. `me` is this gateway.
    ///
    /// # Errors
    /// What is wrong with the address.
    pub fn new(config: &OutputConfig, me: &Params, clock: Clock) -> Result<Self, String> {
        let target = match Destination::parse(&config.url)? {
            Destination::Folder(dir) => Target::Folder(Folder::new(dir, me.node.as_str())),
            Destination::S3 { bucket, path } => {
                let path = if path.is_empty() { path } else { path + "/" };
                Target::Bucket(Box::new(Bucket::new(config, &bucket)?), path)
            }
        };
        Ok(Self { region: me.region.clone(), clock, target })
    }
}

impl Output for Parquet {
    const HAS_BLOCKS: bool = true;

    async fn send(&self, _points: &[Point]) -> Sent {
        let found = match &self.target {
            Target::Folder(folder) => folder.find().await,
            Target::Bucket(bucket, _) => bucket.find(self.clock.now().wall).await,
        };
        found.map_or_else(|why| Sent::Later(why.into()), |()| Sent::Taken)
    }

    /// Files are never refused for good: what is wrong is the way to where they go.
    async fn keep(&self, block: &Header, samples: Series) -> Result<(), Down> {
        let region = self.region.clone();
        let write = move || parquet::write(region.as_str(), &samples);
        let bytes = task::spawn_blocking(write).await.expect("writing does not panic");
        let (day, name) = (day(block.from), name(block));
        Ok(match &self.target {
            Target::Folder(folder) => folder.put(&day, &name, bytes).await,
            Target::Bucket(bucket, path) => {
                bucket.put(&format!("{path}{day}/{name}"), bytes, self.clock.now().wall).await
            }
        }?)
    }
}

/// The folder of a day, named so that DuckDB and others make a column `date` of it. A block is of one day.
fn day(from: Wall) -> String {
    let time = i64::try_from(from.as_millis()).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(jiff::Timestamp::MAX).strftime("date=%Y-%m-%d").to_string()
}

/// The file of a block. Readers leave out files that begin with a dot or a line.
fn name(block: &Header) -> String {
    let gateway = block.node.as_str().trim_start_matches(['.', '_']);
    format!("{gateway}-{}-{:06}.parquet", &block.store.to_string()[..STORE_DIGITS], block.number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::id::{Channel, Hash, NodeId, StoreId};
    use sensorctl_core::reading::Quality;
    use sensorctl_core::series::{Kind, Sample};

    fn block(node: &str, number: u64) -> (Header, Series) {
        let time = Wall::from_millis(1_766_534_400_000);
        let node = NodeId::new(node).unwrap();
        let sample = Sample { time, value: Some(21.5), sigma: None, unit: None, quality: Quality::Good, note: None };
        let header = Header {
            node: node.clone(),
            store: StoreId(0x3f2a_9c01 << 96),
            number,
            parent: Header::no_parent(),
            kind: Kind::Raw,
            from: time,
            to: time,
            count: 1,
            len: 0,
            payload: Hash::of(&[]),
        };
        (header, Series::from([((node, Channel::new("temp").unwrap()), vec![sample])]))
    }

    fn output(dir: &std::path::Path) -> Parquet {
        let config = toml::from_str(&format!("kind = \"parquet\"\nurl = {dir:?}")).unwrap();
        let (node, region) = (NodeId::new("gw-1").unwrap(), RegionId::new("main").unwrap());
        Parquet::new(&config, &Params::new("lab", node, region, "".into()), Clock::default()).unwrap()
    }

    #[tokio::test]
    async fn each_block_is_a_file_that_is_named_by_day_gateway_store_and_number() {
        let dir = tempfile::tempdir().unwrap();
        let output = output(dir.path());
        for (node, name) in [("gw-2", "gw-2-3f2a9c01-000017.parquet"), ("._gw", "gw-3f2a9c01-000017.parquet")] {
            let (header, samples) = block(node, 17);
            assert_eq!(output.keep(&header, samples).await, Ok(()));
            assert!(dir.path().join("date=2025-12-24").join(name).is_file(), "{name}");
        }
    }

    #[tokio::test]
    async fn a_folder_that_is_not_there_is_not_made() {
        let dir = tempfile::tempdir().unwrap();
        let away = dir.path().join("away");
        let output = output(&away);
        let (header, samples) = block("gw-1", 1);
        assert!(output.keep(&header, samples.clone()).await.unwrap_err().why.contains("is not there"));
        assert!(matches!(output.send(&[]).await, Sent::Later(_)));
        std::fs::create_dir(&away).unwrap();
        assert_eq!(output.send(&[]).await, Sent::Taken);
        assert_eq!(output.keep(&header, samples).await, Ok(()));
        assert!(away.join("date=2025-12-24/gw-1-3f2a9c01-000001.parquet").is_file());
    }
}

//! Parquet files in a folder or in S3: one for each block of the history, and one for each run of checkpoints.
//!
//! File names are determined by their content, so any gateway may write a file, any number of times. Files are never
//! rejected permanently: every error is a transport error.

use tokio::sync::Mutex;

use crate::connect::folder::Folder;
use crate::connect::parquet::{EstimateRow, Extras, write_estimates, write_readings};
use crate::connect::s3::Bucket;
use crate::offload::offload;
use crate::outputs::output::{Down, OpenError};
use crate::outputs::points::{Origin, Point};
use sensorctl_config::files::Destination;
use sensorctl_config::outputs::OutputConfig;
use sensorctl_core::interface::keeping::Block;
use sensorctl_runtime::clock::Clock;
use sensorctl_series::{Header, Sample, Series, Source};
use sensorctl_values::time::Wall;

/// Tools that load the readings skip this folder because of its underscore, and its files because of their extension.
const ESTIMATES_FOLDER: &str = "_estimates";
const ESTIMATES_EXTENSION: &str = "pq";
/// Digits of the store id in a file name: enough to distinguish one gateway's stores.
const STORE_DIGITS: usize = 8;

pub(super) struct Parquet {
    clock: Clock,
    /// A folder takes one file at a time.
    target: Mutex<Target>,
}

enum Target {
    Folder(Folder),
    /// A bucket and a key prefix.
    Bucket(Box<Bucket>, String),
}

impl Parquet {
    /// Writes nothing yet. `me` is this gateway.
    pub(super) fn new(config: &OutputConfig, me: &str, clock: Clock) -> Result<Self, OpenError> {
        let target = match Destination::parse(&config.url).map_err(OpenError::Destination)? {
            Destination::Folder(dir) => Target::Folder(Folder::new(dir, me)),
            Destination::S3 { bucket, path } => {
                let path = if path.is_empty() { path } else { path + "/" };
                Target::Bucket(Box::new(Bucket::from_config(config, &bucket).map_err(OpenError::Bucket)?), path)
            }
        };
        Ok(Self { clock, target: Mutex::new(target) })
    }

    /// Tests the destination and the credentials.
    pub(super) async fn test(&self) -> Result<(), Down> {
        Ok(match &*self.target.lock().await {
            Target::Folder(folder) => folder.find().await,
            Target::Bucket(bucket, _) => bucket.find(self.clock.now().wall).await,
        }?)
    }

    /// Stores readings of a block.
    pub(crate) async fn put_readings(&self, origin: Origin, block: Block, samples: Series) -> Result<(), Down> {
        let folder = day(block.header.from);
        let name = name(&block.header);
        let write = async move {
            let extras = |source: &Source, sample: &Sample| Extras {
                revision: Some(revision(&block, source)),
                calibrated: origin.calibrated(source, sample),
            };
            write_readings(&|(node, _)| origin.region_of(node).as_str(), &samples, &extras)
        };
        self.put(&folder, &name, offload(write).await).await
    }

    /// Stores estimates in a file that is named after the first of them.
    pub(crate) async fn put_estimates(&self, mut points: Vec<Point>) -> Result<(), Down> {
        points.retain(|point| !point.is_end_marker());
        let Some(first) = points.first() else { return Ok(()) };
        let name = format!("{}-{}.{ESTIMATES_EXTENSION}", first.at.as_millis(), first.label("region"));
        let write = async move { write_estimates(&points.iter().map(estimate_row).collect::<Vec<_>>()) };
        self.put(ESTIMATES_FOLDER, &name, offload(write).await).await
    }

    async fn put(&self, below: &str, name: &str, bytes: Vec<u8>) -> Result<(), Down> {
        Ok(match &*self.target.lock().await {
            Target::Folder(folder) => folder.put(below, name, bytes).await,
            Target::Bucket(bucket, path) => {
                bucket.put(&format!("{path}{below}/{name}"), bytes, self.clock.now().wall).await
            }
        }?)
    }
}

fn estimate_row(point: &Point) -> EstimateRow<'_> {
    EstimateRow {
        time: point.at,
        subject: ["region", "group", "quantity"].map(|name| point.label(name)),
        value: point.value.number(),
        sigma: point.sigma.number(),
        unit: point.label("unit"),
        quality: point.word,
    }
}

/// Orders the rows of one sensor and time as the history does: the sensor's own gateway counts before a replica, then a later
/// start, then a later block.
fn revision(block: &Block, (gateway, _): &Source) -> i64 {
    let start_ms = if *gateway == block.header.node { block.covers.incarnation.wall().as_millis() } else { 0 };
    i64::try_from(start_ms.saturating_add(block.header.number)).unwrap_or(i64::MAX)
}

/// The folder of a day, named so that DuckDB and others make a column `date` of it. A block is of one day.
fn day(from: Wall) -> String {
    let time = i64::try_from(from.as_millis()).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(jiff::Timestamp::MAX).strftime("date=%Y-%m-%d").to_string()
}

/// The file name of a block. Readers skip names that begin with a dot or an underscore.
fn name(block: &Header) -> String {
    let gateway = block.node.as_str().trim_start_matches(['.', '_']);
    format!("{gateway}-{}-{:06}.parquet", &block.store.to_string()[..STORE_DIGITS], block.number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_series::Kind;
    use sensorctl_values::id::{Channel, Hash, NodeId, StoreId};
    use sensorctl_values::reading::Quality;

    fn block(node: &str, number: u64) -> (Block, Series) {
        let time = Wall::from_millis(1_766_534_400_000);
        let node = NodeId::new(node).unwrap();
        let sample = Sample {
            time,
            value: Some(21.5),
            sigma: None,
            unit: None,
            quality: Quality::Good,
            note: None,
            declared: Default::default(),
        };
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
        (
            Block { header, covers: Default::default(), payload: None },
            Series::from([((node, Channel::new("temp").unwrap()), vec![sample])]),
        )
    }

    fn output(dir: &std::path::Path) -> Parquet {
        let config = toml::from_str(&format!("kind = \"parquet\"\nurl = {dir:?}")).unwrap();
        Parquet::new(&config, "gw-1", Clock::default()).unwrap()
    }

    fn origin() -> Origin {
        Origin {
            cluster: "lab".into(),
            region: "main".parse().unwrap(),
            sites: Default::default(),
            rules: Default::default(),
        }
    }

    #[test]
    fn a_later_block_has_a_higher_revision_and_a_copy_in_another_chain_the_lowest() {
        let source = (NodeId::new("gw-1").unwrap(), Channel::new("temp").unwrap());
        let of = |(node, start, number): (&str, u64, u64)| {
            let (mut block, _) = block(node, number);
            block.covers.incarnation = sensorctl_core::data::hlc::Hlc::from_bits(start << 40);
            revision(&block, &source)
        };
        let revisions = [("gw-2", 9, 900), ("gw-1", 1, 7), ("gw-1", 1, 8), ("gw-1", 2, 1)].map(of);
        assert!(revisions.is_sorted_by(|a, b| a < b), "{revisions:?}");
    }

    #[tokio::test]
    async fn each_block_is_a_file_that_is_named_by_day_gateway_store_and_number() {
        let dir = tempfile::tempdir().unwrap();
        let output = output(dir.path());
        for (node, name) in [("gw-2", "gw-2-3f2a9c01-000017.parquet"), ("._gw", "gw-3f2a9c01-000017.parquet")] {
            let (block, samples) = block(node, 17);
            assert_eq!(output.put_readings(origin(), block, samples).await, Ok(()));
            assert!(dir.path().join("date=2025-12-24").join(name).is_file(), "{name}");
        }
    }

    #[tokio::test]
    async fn a_missing_folder_is_not_created() {
        let dir = tempfile::tempdir().unwrap();
        let missing = dir.path().join("away");
        let output = output(&missing);
        let (block, samples) = block("gw-1", 1);
        assert!(
            output
                .put_readings(origin(), block.clone(), samples.clone())
                .await
                .unwrap_err()
                .why
                .contains("is not there")
        );
        assert!(output.test().await.is_err());
        std::fs::create_dir(&missing).unwrap();
        assert_eq!(output.test().await, Ok(()));
        assert_eq!(output.put_readings(origin(), block, samples).await, Ok(()));
        assert!(missing.join("date=2025-12-24/gw-1-3f2a9c01-000001.parquet").is_file());
    }
}

//! What a backup takes from the previous file, and how a file is read.
//!
//! The numbers that `header`, `samples` and `tail` take are the times of readings, in milliseconds.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use super::*;
use crate::backup_file::{BackupTime, read_file};
use sensorctl_core::interface::keeping::{Keep, Segment, TailPosition};
use sensorctl_core::interface::message::history::HistoryReturn;
use sensorctl_series::{Header, Sample};
use sensorctl_values::id::{ChainId, Channel, Hash, NodeId, StoreId, Voter};
use sensorctl_values::reading::Reading;
use unsealed::Unsealed;

#[test]
fn a_region_that_is_not_fetched_is_copied_with_its_own_time() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    let time = BackupTime { node: chain().node, until: Wall::from_millis(30), is_former: false };

    // The previous backup has lost the block with the reading at 10, but the file from before that gap still has it.
    // Both files have the segment with the reading at 20.
    write_file(&with_suffix(&path, ".before-gap"), |file| {
        file.block(header(&[10]), Some(&samples(&[10])))?;
        file.tail(tail(&[&[20]]))
    });
    write_file(&path, |file| {
        file.lost_block(header(&[10]))?;
        file.tail(tail(&[&[20], &[25]]))?;
        file.time(&time)
    });

    // A new backup fetches nothing of the region.
    let checkpoint = Document::parse(&document("")).unwrap();
    let previous = PreviousBackups::open(&path, &ClusterIdentity::new(&checkpoint, None, []));
    let new = dir.path().join("new");
    let mut out = fs::File::create(&new).unwrap();
    writeln!(out, "{}", document("")).unwrap();
    let now = Wall::from_millis(99);
    let mut writer =
        Writer { file: HistoryWriter::new(out), previous, fork: None, now, blocks: 0, missing: Vec::new() };
    let until = RegionWriter::new(&mut writer, &"main".parse().unwrap()).unwrap().finish().unwrap();
    writer.file.finish().unwrap();

    // It has each reading once, and the time of the previous backup instead of `now`.
    assert_eq!(until, Some(time.until));
    let mut parts = Vec::new();
    let collect = |_: Option<&RegionId>, item| {
        match item {
            Keep::Block(block) => parts.extend(block.payload.clone()),
            Keep::Copy { segments, .. } => parts.extend(segments.iter().map(|segment| segment.samples.clone())),
            other => panic!("{other:?}"),
        }
        Ok(())
    };
    let contents = read_file(&new, collect).unwrap();
    assert_eq!(parts, [samples(&[10]), samples(&[20]), samples(&[25])]);
    assert!(contents.lost_blocks.is_empty() && contents.times(None, &checkpoint).contains(&time));
}

#[test]
fn only_segments_with_readings_that_are_neither_stored_nor_pruned_are_copied() {
    let mut unsealed = Unsealed::new(vec![tail(&[&[10], &[20], &[30, 31], &[31], &[40]])]);

    // Retention has pruned the block around 10. The readings at 20 and 30 are in a block, and that at 40 in a tail.
    unsealed.on_block(&header(&[5, 15]), None);
    unsealed.on_block(&header(&[20, 30, 35]), Some(&samples(&[20, 30, 35])));
    unsealed.on_samples(&samples(&[40]));

    // Only the reading at 31 is missing, which the third and the fourth segment have.
    let needed = unsealed.into_needed();
    assert_eq!(needed[0].segments.iter().map(|segment| segment.position.number).collect::<Vec<_>>(), [3, 4]);
}

#[test]
fn a_file_that_is_damaged_unrelated_or_forked_is_renamed() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    let checkpoint = Document::parse(&document("")).unwrap();
    let ours = ClusterIdentity::new(&checkpoint, None, []);
    let stays = |previous: PreviousBackups| {
        if let Some(reason) = previous.unused_because() {
            set_aside(&path, &reason).unwrap();
        }
        path.exists()
    };
    let write = || write_file(&path, |file| file.block(header(&[10]), Some(&samples(&[10]))));

    // An intact backup of this cluster is not renamed.
    write();
    assert!(stays(PreviousBackups::open(&path, &ours)));

    // The cluster has another block under the same number.
    let previous = PreviousBackups::open(&path, &ours);
    let region: RegionId = "main".parse().unwrap();
    assert!(!previous.is_forked(&region, &chain(), &BTreeMap::from([(1, header(&[10]).id())])));
    assert!(previous.is_forked(&region, &chain(), &BTreeMap::from([(1, header(&[11]).id())])));
    set_aside(&path, &KeepReason::ForkedChain(chain().node)).unwrap();
    assert!(!path.exists());

    // The new backup is made without the history.
    write();
    assert!(!stays(PreviousBackups::without_history(&path)));

    // A cluster of the same name was founded on another store.
    write();
    let voters = BTreeMap::from([("main".parse().unwrap(), vec![Voter { node: chain().node, store: StoreId(2) }])]);
    assert!(!stays(PreviousBackups::open(
        &path,
        &ClusterIdentity::new(&Document::genesis("lab", voters).unwrap(), None, [])
    )));

    // The file is no backup. It is the fourth to be renamed, and overwrites none of the others.
    fs::write(&path, "notes").unwrap();
    assert!(!stays(PreviousBackups::open(&path, &ours)));
    assert_eq!(fs::read_to_string(with_suffix(&path, ".old-4")).unwrap(), "notes");
}

/// A checkpoint that names these readings.
fn document(readings: &str) -> String {
    let voter = Voter { node: NodeId::new("gw-1").unwrap(), store: StoreId(1) };
    let genesis = Document::genesis("lab", BTreeMap::from([(RegionId::new("main").unwrap(), vec![voter])])).unwrap();
    let mut header: serde_json::Value = serde_json::from_str(genesis.bytes()).unwrap();
    header["body"] = Hash::of(readings.as_bytes()).to_string().into();
    header["group"] = serde_json::to_value(GroupId::Region("main".parse().unwrap())).unwrap();
    header["index"] = 1.into();
    header["parent"] = genesis.hash().to_string().into();
    header.as_object_mut().unwrap().remove("genesis");
    header.to_string()
}

#[test]
fn a_backup_brings_its_readings_unless_they_are_damaged() {
    let readings = "{\"a\":1}\n{\"b\":2}\n";
    let first = document(readings);
    let (found, body) = read(&format!("{first}\n{readings}")).unwrap();
    assert_eq!((found.bytes(), body.unwrap().text().unwrap()), (&*first, readings.as_bytes().to_vec()));

    let damaged = read(&format!("{first}\n{}", readings.replace('2', "3"))).unwrap_err().to_string();
    assert!(damaged.contains("its readings hash to"), "{damaged}");

    assert!(read(&first).unwrap().1.is_none(), "an exported checkpoint has no readings");

    // The backup of a cluster without readings has an empty body, which still matches its hash.
    let empty = document("");
    let (found, body) = read(&format!("{empty}\n")).unwrap();
    assert_eq!((found.bytes(), body.map(|body| body.hash())), (&*empty, found.header().body));
}

fn write_file(path: &Path, write: impl FnOnce(&mut HistoryWriter<fs::File>) -> std::io::Result<()>) {
    let mut file = fs::File::create(path).unwrap();
    writeln!(file, "{}", document("")).unwrap();
    let mut writer = HistoryWriter::new(file);
    write(&mut writer).unwrap();
    writer.finish().unwrap();
}

fn chain() -> ChainId {
    ChainId { node: NodeId::new("gw-1").unwrap(), store: StoreId(1) }
}

fn samples(times: &[u64]) -> Vec<u8> {
    let samples = times.iter().map(|time| Sample::from(&Reading::new(1.0, Wall::from_millis(*time))));
    sensorctl_series::pack(&BTreeMap::from([((chain().node, Channel::new("t").unwrap()), samples.collect())]))
}

/// The header of a first block with samples at these times.
fn header(times: &[u64]) -> Header {
    let payload = samples(times);
    Header {
        node: chain().node,
        store: chain().store,
        number: 1,
        parent: Header::no_parent(),
        kind: sensorctl_series::Kind::Raw,
        from: Wall::from_millis(times[0]),
        to: Wall::from_millis(times[times.len() - 1]),
        count: times.len() as u64,
        len: payload.len() as u64,
        payload: Hash::of(&payload),
    }
}

/// A tail with one segment for each list of times. The segments are numbered from 1.
fn tail(segments: &[&[u64]]) -> HistoryReturn {
    let segment = |(number, times): (u64, &&[u64])| {
        Arc::new(Segment { position: TailPosition { number, ..TailPosition::default() }, samples: samples(times) })
    };
    HistoryReturn { chain: chain(), segments: (1..).zip(segments).map(segment).collect() }
}

//! What a reader has to know about the checkpoint that an answer is taken from.

use crate::print::output::{duration_ms, print_note};
use crate::verbs::checkpoint::taken_at;
use sensorctl_api::model::{CheckpointInfo, Omission, RegionPart};

/// Names the ledger of a checkpoint, since the same index is in several.
pub(crate) fn print_origin(checkpoint: &CheckpointInfo) {
    let CheckpointInfo { index, hash, .. } = checkpoint;
    let short_hash = hash.get(..12).unwrap_or(hash);
    print_note(&format!("{} ({short_hash}), taken {}", name(checkpoint), taken_at(*index, &checkpoint.taken_at)));
}

/// A checkpoint's index and ledger in words.
pub(super) fn name(CheckpointInfo { group, index, .. }: &CheckpointInfo) -> String {
    match group.strip_prefix("region:") {
        Some(region) => format!("checkpoint {index} of region {region}"),
        None => format!("global checkpoint {index}"),
    }
}

/// Names the regions of a global checkpoint whose readings are old or left out.
pub(crate) fn print_exceptions(checkpoint: &CheckpointInfo) {
    for note in checkpoint.regions.iter().filter_map(|part| exception(checkpoint.index, part)) {
        print_note(&note);
    }
}

fn exception(index: u64, part: &RegionPart) -> Option<String> {
    let region = &part.region;
    let why = match part.omitted {
        Some(Omission::Removed) => "had been removed",
        Some(Omission::Closed) => "was closed",
        Some(Omission::NoCheckpoint) => "had reported no checkpoint yet",
        None if part.stale => {
            let age = duration_ms(part.age_ms?);
            return Some(format!("region {region} is stale in top:{index}: its checkpoint was {age} old"));
        }
        None => return None,
    };
    Some(format!("top:{index} has no readings of region {region}, which {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_regions_that_are_stale_or_left_out_get_a_note() {
        let region = "eu".to_owned();
        let fresh =
            RegionPart { region, index: Some(4), hash: None, age_ms: Some(42_000), stale: false, omitted: None };
        let stale = RegionPart { stale: true, ..fresh.clone() };
        let closed = RegionPart { omitted: Some(Omission::Closed), ..stale.clone() };

        assert_eq!(exception(17, &fresh), None);
        assert_eq!(exception(17, &stale).unwrap(), "region eu is stale in top:17: its checkpoint was 42 s old");
        assert_eq!(exception(17, &closed).unwrap(), "top:17 has no readings of region eu, which was closed");
    }
}

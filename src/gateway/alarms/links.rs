//! Signed links, each of which acknowledges one alarm.
//!
//! A link names the gateway that has sent it, and only that one can verify it. Its key is derived from the gateway's own, so
//! links outlast a restart and end with `rekey`.

use ring::hmac;

use sensorctl_runtime::access::Identity;
use sensorctl_values::id::{Hash, NodeId, RegionId};
use sensorctl_values::time::Wall;

/// Bytes of a signature: half of HMAC-SHA256 (RFC 2104, section 5).
const SIGNATURE_BYTES: usize = 16;

/// The alarm that a link acknowledges. A recovered cluster may reuse the alarm's number, so the firing time is part of
/// its identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LinkedAlarm {
    pub region: RegionId,
    pub number: u64,
    pub fired: Wall,
}

/// Makes and verifies the links of one gateway.
#[derive(Clone)]
pub(crate) struct LinkSigner(hmac::Key);

impl LinkSigner {
    pub(crate) fn new(identity: &Identity) -> Self {
        let purpose = hmac::Key::new(hmac::HMAC_SHA256, b"sensorctl acknowledgement links");
        let derived = hmac::sign(&purpose, identity.pkcs8().secret_pkcs8_der());
        Self(hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref()))
    }

    /// The link for an alarm. `page` ends with a slash.
    pub(super) fn link(&self, page: &str, gateway: &NodeId, alarm: &LinkedAlarm) -> String {
        format!("{page}ack/{gateway}/{}", self.token(alarm))
    }

    fn token(&self, alarm: &LinkedAlarm) -> String {
        let claim = format!("{}.{}.{}", alarm.region, alarm.number, alarm.fired.as_millis());
        let mut signature = [0; SIGNATURE_BYTES];
        signature.copy_from_slice(&hmac::sign(&self.0, claim.as_bytes()).as_ref()[..SIGNATURE_BYTES]);
        format!("{claim}.{:032x}", u128::from_be_bytes(signature))
    }

    /// The alarm that `token`, the last path segment of a link, refers to; `None` unless this gateway signed it.
    pub(crate) fn verify(&self, token: &str) -> Option<LinkedAlarm> {
        let alarm = LinkedAlarm::claimed_by(token)?;
        // Hashes are compared, so that the time this takes says nothing about the signature.
        (Hash::of(self.token(&alarm).as_bytes()) == Hash::of(token.as_bytes())).then_some(alarm)
    }
}

impl LinkedAlarm {
    /// Parses a token without verifying its signature.
    pub(crate) fn claimed_by(token: &str) -> Option<Self> {
        let [signature, fired, number, region] = token.rsplitn(4, '.').collect::<Vec<_>>().try_into().ok()?;
        u128::from_str_radix(signature, 16).ok()?;
        let fired = Wall::from_millis(fired.parse().ok()?);
        Some(Self { region: RegionId::new(region).ok()?, number: number.parse().ok()?, fired })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_valid_for_its_alarm_and_its_gateway_alone() {
        let [signer, other] = [(); 2].map(|()| LinkSigner::new(&Identity::in_memory()));
        let alarm = LinkedAlarm { region: RegionId::new("shop.1").unwrap(), number: 7, fired: Wall::from_millis(5) };
        let token = signer.token(&alarm);
        assert_eq!(signer.verify(&token), Some(alarm));
        assert_eq!(other.verify(&token), None);
        for wrong in [&token.replace(".7.", ".8."), &token.replace(".5.", ".6."), &token[..token.len() - 1], ""] {
            assert_eq!(signer.verify(wrong), None, "{wrong}");
        }
    }
}

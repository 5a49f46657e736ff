//! Which versions of gateways work together.

/// The protocol level of this version. A new feature between gateways raises it, and adds no field to `@node`. Version
/// 0.3.0 has level 6.
pub(crate) const LEVEL: u32 = 7;
/// From this level on, a gateway holds copies of shared receivers.
pub(super) const COPIES_LEVEL: u32 = 7;

/// The oldest release that may run in a cluster with this version.
const OLDEST_RELEASE: [u64; 3] = [0, 3, 0];

/// What to do about a gateway whose `software` is too old for this version. `None` if it is not, or if the text is no
/// version, as that of another implementation.
pub fn upgrade_advice(gateway: &str, software: &str) -> Option<String> {
    let release = software.split(['+', ';']).next()?;
    let numbers: Vec<u64> = release.splitn(3, '.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
    let [major, minor, patch] = numbers[..] else { return None };

    ([major, minor, patch] < OLDEST_RELEASE).then(|| {
        format!(
            "{gateway} runs {major}.{minor}.{patch}; upgrade it to 0.3.0 first, or stop all gateways and upgrade them together"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers_without_their_suffixes() {
        for software in ["0.1.0", "0.1.10", "0.0.10", "0.2.0+287f2b1", "0.1.5;time=17", "0.1.4+a.b;restored=1,gw-1"] {
            assert!(upgrade_advice("gw-3", software).is_some(), "{software}");
        }
        for software in ["0.3.0", "0.3.0+ce5fc00", "0.4.0", "0.3.0;time=17", "0.10.0", "1.0.0"] {
            assert_eq!(upgrade_advice("gw-3", software), None, "{software}");
        }
    }

    #[test]
    fn a_text_that_is_no_version_is_admitted() {
        for software in ["peer.py", "", "0.1", "0.1.5.1", "0.1.x", "版本", ";time=17"] {
            assert_eq!(upgrade_advice("gw-3", software), None, "{software}");
        }
    }
}

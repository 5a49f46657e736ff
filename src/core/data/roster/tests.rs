use proptest::prelude::*;

use super::*;

const NOW: Wall = Wall::from_millis(1_000_000);
const HOUR: std::time::Duration = std::time::Duration::from_secs(3600);

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn key(name: &str) -> Hash {
    Hash::of(name.as_bytes())
}

fn gateway(name: &str) -> Change {
    (key(name), Line::new(Grant::Gateway(Assignment { node: node(name), region: None }), &node(name), NOW))
}

fn token(secret: &str, uses: u32, bound: Option<&str>) -> Change {
    let grant = Grant::Newcomers {
        issuer: key("gw-1"),
        uses,
        until: NOW + HOUR,
        node: bound.map(node),
        region: None,
        outpost: false,
    };
    (key(secret), Line::new(grant, &node("gw-1"), NOW))
}

fn newcomer(key_of: &str, secret: &str, wanted: Option<&str>) -> Newcomer {
    Newcomer { key: key(key_of), token: key(secret), node: wanted.map(node), region: None }
}

/// Asks gw-1 to admit a newcomer, merges the resulting changes, and returns the answer.
fn admit(roster: &mut Roster, newcomer: &Newcomer, now: Wall) -> Result<String, NotAdmitted> {
    let (assignment, changes) = roster.admit(newcomer, key("gw-1"), &node("gw-1"), now, |_| false)?;
    roster.merge(changes);
    Ok(assignment.node.to_string())
}

#[test]
fn a_token_admits_up_to_its_limit_and_retries_are_idempotent() {
    let mut roster: Roster = [gateway("gw-1"), gateway("gw-2"), token("s", 1, None)].into_iter().collect();
    let first = newcomer("new", "s", None);
    assert_eq!(admit(&mut roster, &first, NOW).as_deref(), Ok("gw-3"));
    assert_eq!(admit(&mut roster, &first, NOW + 2 * HOUR).as_deref(), Ok("gw-3"), "the answer was lost");
    let second = newcomer("other", "s", None);
    assert_eq!(admit(&mut roster, &second, NOW), Err(NotAdmitted::Used { node: node("gw-3"), at: NOW }));
    let another = token("t", 1, None);
    roster.merge([another]);
    assert_eq!(admit(&mut roster, &newcomer("new", "t", None), NOW).as_deref(), Ok("gw-3"), "it is in already");
    let used = admit(&mut roster, &newcomer("other", "t", None), NOW);
    assert_eq!(used, Err(NotAdmitted::Used { node: node("gw-3"), at: NOW }), "and has used this one, too");
    assert_eq!(roster.gateway(&key("new")).map(|assignment| &assignment.node), Some(&node("gw-3")));
    assert_eq!(roster.gateway(&key("other")), None);
}

#[test]
fn a_newcomer_is_refused_with_the_reason() {
    let mut roster: Roster = [gateway("gw-1"), gateway("gw-2"), token("s", 9, None)].into_iter().collect();
    assert_eq!(admit(&mut roster, &newcomer("new", "guess", None), NOW), Err(NotAdmitted::Unknown));
    let late = NOW + HOUR + HOUR;
    assert_eq!(admit(&mut roster, &newcomer("new", "s", None), late), Err(NotAdmitted::TooOld { until: NOW + HOUR }));
    let taken = newcomer("new", "s", Some("gw-2"));
    assert_eq!(admit(&mut roster, &taken, NOW), Err(NotAdmitted::NameTaken(node("gw-2"))));
    let elsewhere = roster.admit(&newcomer("new", "s", None), key("gw-2"), &node("gw-2"), NOW, |_| false);
    assert_eq!(elsewhere, Err(NotAdmitted::Unknown), "only its issuer counts a token");
    let removed = roster.removing([key("s")], &node("gw-2"), NOW);
    roster.merge(removed);
    assert_eq!(admit(&mut roster, &newcomer("new", "s", None), NOW), Err(NotAdmitted::Unknown));
}

#[test]
fn a_new_disk_takes_the_place_of_the_old_one() {
    let mut roster: Roster = [gateway("gw-1"), gateway("gw-2"), token("s", 1, Some("gw-2"))].into_iter().collect();
    assert_eq!(
        admit(&mut roster, &newcomer("new", "s", Some("gw-9")), NOW),
        Err(NotAdmitted::Other("gw-2".to_owned()))
    );
    assert_eq!(admit(&mut roster, &newcomer("new", "s", None), NOW).as_deref(), Ok("gw-2"));
    assert_eq!(roster.gateway(&key("gw-2")), None, "the old key is out");
    assert_eq!(roster.keys_of(&node("gw-2")).collect::<Vec<_>>(), [key("new")]);
}

#[test]
fn a_name_that_was_given_on_both_sides_of_a_split_is_found() {
    let mut here: Roster = [gateway("gw-1"), token("s", 1, None), token("t", 1, None)].into_iter().collect();
    let mut there = here.clone();
    admit(&mut here, &newcomer("one", "s", Some("barn")), NOW).unwrap();
    admit(&mut there, &newcomer("other", "t", Some("barn")), NOW).unwrap();
    here.merge([(key("second key"), gateway("barn").1)]);
    assert_eq!(here.duplicate_names().len(), 0, "a gateway has two keys during `rekey`");
    here.merge(there.into_lines());
    assert_eq!(Vec::from_iter(here.duplicate_names()), [&node("barn")]);
}

#[test]
fn a_removed_key_never_comes_back() {
    let mut roster: Roster = [gateway("gw-1"), gateway("gw-2"), token("s", 9, None)].into_iter().collect();
    let removed = roster.removing([key("gw-2")], &node("gw-1"), NOW);
    assert_eq!(roster.merge(removed).len(), 1);
    assert_eq!(roster.merge([gateway("gw-2")]), [], "an older copy changes nothing");
    assert_eq!(roster.gateway(&key("gw-2")), None);
    assert_eq!(admit(&mut roster, &newcomer("gw-2", "s", None), NOW), Err(NotAdmitted::Removed));
}

#[test]
fn an_expired_client_has_no_permissions() {
    let client = |until| Grant::Client { name: "browser-1".to_owned(), role: Role::Read, until };
    let line = |until| (key("s"), Line::new(client(until), &node("gw-1"), Wall::default()));
    let roster = Roster::from_iter([line(Some(NOW))]);
    assert_eq!(roster.role(&key("s"), Wall::default()), Some(Role::Read));
    assert_eq!(roster.role(&key("s"), NOW), None);
    assert_eq!(Roster::from_iter([line(None)]).role(&key("s"), NOW), Some(Role::Read));
}

#[test]
fn lines_are_written_as_before() {
    let line = r#"{"grant":{"gateway":{"node":"gw-1"}},"by":"gw-1","at":1000000}"#;
    assert_eq!(serde_json::to_string(&gateway("gw-1").1).unwrap(), line);
    assert_eq!(serde_json::from_str::<Line>(line).unwrap(), gateway("gw-1").1);
}

/// Arbitrary changes to a small set of keys, so that many changes concern the same key.
fn changes() -> impl Strategy<Value = Vec<Change>> {
    let stamp = (0..3u64, 0..3usize).prop_map(|(at, by)| (Wall::from_millis(at), node(["a", "b", "c"][by])));
    let grant = prop_oneof![
        (0..3usize).prop_map(|n| Grant::Gateway(Assignment { node: node(["a", "b", "c"][n]), region: None })),
        Just(Grant::Client { name: "grafana".to_owned(), role: Role::Read, until: None }),
        Just(token("s", 2, None).1.grant),
    ];
    let used = proptest::collection::btree_map(
        (0..3u8).prop_map(|n| Hash::of(&[n])),
        (0..3u64).prop_map(Wall::from_millis),
        0..3,
    );
    let line = (grant, stamp.clone(), used, proptest::option::of(stamp))
        .prop_map(|(grant, (at, by), used, removed)| Line { grant, by, at, used, removed });
    proptest::collection::vec(((0..3u8).prop_map(|n| Hash::of(&[n])), line), 0..12)
}

proptest! {
    #[test]
    fn whoever_has_heard_the_same_has_the_same(changes in changes(), turn in 0..12usize, cut in 0..12usize) {
        let whole: Roster = changes.iter().cloned().collect();
        let mut turned = changes.clone();
        turned.rotate_left(turn.min(changes.len()));
        let (first, rest) = turned.split_at(cut.min(turned.len()));
        let mut joined: Roster = rest.iter().cloned().collect();
        // A peer sends its current lines, including known ones.
        let other: Roster = first.iter().chain(rest.first()).cloned().collect();
        joined.merge(other.lines().map(|(about, line)| (*about, line.clone())).collect::<Vec<_>>());
        prop_assert_eq!(&joined, &whole);
        prop_assert_eq!(joined.fingerprint(), whole.fingerprint());
    }
}

#[test]
fn only_members_of_a_reopened_cluster_dial_with_their_keys() {
    let mut roster: Roster = [gateway("gw-1")].into_iter().collect();
    roster.merge([roster.closing(Closed { links: false, api: false }, &node("gw-1"), NOW)]);
    assert!(!roster.is_closed());
    assert!(roster.dials_with_key(&key("gw-1")));
    assert!(!roster.dials_with_key(&key("gw-2")));
}

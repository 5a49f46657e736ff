//! Changes of the voter set (C7).

use super::*;

fn dead(name: char, since: Duration) -> Member {
    Member { voter: voter(name), alive: false, since }
}

/// A node that is back on another data directory.
fn on_new_store(name: char, since: Duration) -> Member {
    Member { voter: stored(name, 2), alive: true, since }
}

/// Voters, members, the operator's removals, the expected change, and the reason.
type Case = (&'static str, Vec<Member>, &'static str, Option<VoterChange>, &'static str);

#[test]
fn the_next_change_aims_at_an_odd_number_of_live_voters() {
    let add = |name| Some(VoterChange::Add(voter(name)));
    let remove = |name| Some(VoterChange::Remove(voter(name)));
    let briefly = REPLACE_AFTER - Duration::from_micros(1);
    // The live nodes a, b and c, with `more` added or put in their place.
    let with = |more: &[Member]| {
        let is_unchanged = |name: &char| !more.iter().any(|m| m.voter.node == voter(*name).node);
        "abc".chars().filter(is_unchanged).map(alive).chain(more.iter().cloned()).collect::<Vec<_>>()
    };
    let all = |names: &str| names.chars().map(alive).collect::<Vec<_>>();

    let table: &[Case] = &[
        ("abc", with(&[]), "", None, "there is no spare node"),
        ("abc", with(&[alive('d')]), "", None, "four voters tolerate no more failures than three"),
        ("abc", with(&[alive('d'), alive('e')]), "", add('d'), "two spares allow five voters"),
        ("abc", with(&[dead('d', REPLACE_AFTER), alive('e')]), "", None, "a dead node is no spare"),
        ("abc", with(&[dead('d', briefly), alive('e'), alive('f')]), "", add('e'), "only live spares are added"),
        ("abc", with(&[alive('d'), alive('e')]), "d", None, "a node that an operator removed is no spare"),
        ("abc", with(&[on_new_store('c', briefly), alive('d')]), "", None, "a voter on a new store is no spare"),
        ("abcd", all("abcd"), "", None, "there is no spare for a fifth voter"),
        ("abcd", all("abcde"), "", add('e'), "one spare makes the number odd"),
        ("abcde", all("abcdefg"), "", None, "five voters are the maximum"),
        ("abc", with(&[dead('c', REPLACE_AFTER)]), "", None, "without a spare, a lost voter of three stays"),
        (
            "abc",
            with(&[dead('c', REPLACE_AFTER), alive('d')]),
            "",
            add('d'),
            "two voters tolerate no failure, so the replacement is added first",
        ),
        (
            "abcd",
            [all("abd"), vec![dead('c', REPLACE_AFTER)]].concat(),
            "",
            remove('c'),
            "the lost voter is removed once its replacement votes",
        ),
        (
            "abcde",
            [all("abcdf"), vec![dead('e', REPLACE_AFTER)]].concat(),
            "",
            remove('e'),
            "four voters tolerate a failure, so the removal comes first",
        ),
        (
            "abc",
            with(&[on_new_store('c', REPLACE_AFTER), alive('d')]),
            "",
            add('d'),
            "the spare is added, since a node cannot vote with two stores",
        ),
        ("abc", with(&[dead('c', briefly), alive('d')]), "", None, "a voter that has just died may come back"),
        (
            "abcd",
            [all("abc"), vec![dead('d', REPLACE_AFTER)]].concat(),
            "",
            remove('d'),
            "a lost voter of four is removed",
        ),
        (
            "abcde",
            [all("abc"), vec![dead('d', REPLACE_AFTER), dead('e', REPLACE_AFTER)]].concat(),
            "",
            remove('d'),
            "three live voters tolerate a failure, five with two dead do not",
        ),
        (
            "abcde",
            [all("abcd"), vec![dead('e', REPLACE_AFTER)]].concat(),
            "",
            None,
            "five voters with one dead tolerate another failure",
        ),
        (
            "abc",
            with(&[on_new_store('c', REPLACE_AFTER)]),
            "",
            remove('c'),
            "the old store is removed, so that the new one can vote",
        ),
        ("abc", with(&[on_new_store('c', briefly)]), "", None, "the old store may come back"),
        ("abc", all("abc"), "b", remove('b'), "an operator has removed the voter"),
        ("a", all("a"), "a", None, "the last voter is never removed"),
    ];

    for (names, members, unwanted, step, why) in table {
        let fixture = Fixture::new('a', names);
        let unwanted = unwanted.chars().map(|name| voter(name).node).collect();
        assert_eq!(fixture.group.next_step(&voters(names), members, &unwanted, |_| true), *step, "{why}");
    }
}

#[test]
fn voters_are_added_and_removed_one_document_at_a_time() {
    let mut fixture = Fixture::new('a', "abc");
    fixture.lead('b');
    let members: Vec<Member> = "abcde".chars().map(alive).collect();

    fixture.plan(&members);
    assert!(!fixture.group.is_changing(), "C7: nothing is committed in this term yet");

    fixture.accepted_by("b");
    let first = fixture.group.hard().committed;
    fixture.answered_by("bc", first);
    fixture.plan(&members);
    assert!(!fixture.group.is_changing(), "the newcomer has not said what it holds");

    fixture.answered_by("d", None);
    fixture.plan(&members);
    assert!(!fixture.group.is_changing(), "the newcomer holds no committed document");

    fixture.answered_by("d", first);
    fixture.plan(&members);
    assert!(fixture.group.is_changing());

    fixture.propose();
    assert_eq!(fixture.group.voters(), voters("abcd"), "C7: a change takes effect once it is accepted");
    fixture.accepted_by("b");
    assert!(!fixture.group.is_settled(), "two of four are no majority");
    fixture.accepted_by("d");
    assert!(fixture.group.is_settled());

    let second = fixture.group.hard().committed;
    fixture.answered_by("bcde", second);
    fixture.plan(&members);
    fixture.propose();
    fixture.accepted_by("bc");
    assert_eq!(fixture.group.voters(), voters("abcde"));

    let gone: Vec<Member> =
        "abc".chars().map(alive).chain([dead('d', REPLACE_AFTER), dead('e', REPLACE_AFTER), alive('f')]).collect();
    fixture.plan(&gone);
    fixture.propose();
    fixture.accepted_by("bc");
    assert_eq!(fixture.group.voters(), voters("abce"), "a document changes only one voter");
}

#[test]
fn an_observer_does_not_campaign_and_a_removed_leader_steps_down() {
    let mut observer = Fixture::new('z', "abc");
    observer.time_out();
    assert!(observer.sent().is_empty() && observer.group.role() == Role::Observer);
    let mut fixture = Fixture::new('a', "abc");
    fixture.lead('b');
    fixture.accepted_by("b");
    let unwanted = BTreeSet::from([voter('a').node]);
    let committed = fixture.group.hard().committed;
    fixture.answered_by("bc", committed);
    fixture.with(|group, cx, _| group.plan_voters(cx, &[], &unwanted));
    fixture.propose();
    assert!(fixture.group.is_leader() && fixture.group.voters() == voters("bc"));
    fixture.accepted_by("bc");
    assert_eq!(fixture.group.role(), Role::Observer, "the leader steps down once its removal is committed");
}

#[test]
fn nobody_is_added_until_a_quorum_with_the_newcomer_answers() {
    let mut fixture = Fixture::new('a', "abc");
    fixture.lead('b');
    fixture.accepted_by("b");
    let members: Vec<Member> = "abcde".chars().map(alive).collect();
    let committed = fixture.group.hard().committed;
    fixture.answered_by("d", committed);
    fixture.plan(&members);
    assert!(!fixture.group.is_changing(), "only two of the four new voters answer");
    fixture.answered_by("b", committed);
    fixture.plan(&members);
    assert!(fixture.group.is_changing());
}

#[test]
fn a_voter_needed_for_the_quorum_is_not_removed() {
    let unwanted = BTreeSet::from([voter('a').node]);
    let mut fixture = Fixture::new('a', "abc");
    fixture.lead('b');
    fixture.accepted_by("b");
    let committed = fixture.group.hard().committed;
    let members = [alive('a'), alive('b'), on_new_store('c', REPLACE_AFTER), alive('d')];
    fixture.answered_by("b", committed);
    fixture.with(|group, cx, _| group.plan_voters(cx, &members, &unwanted));
    assert!(!fixture.group.is_changing(), "c has lost its store, so b and c would have no quorum");
    // A lost voter is replaced first.
    fixture.answered_by("bd", committed);
    fixture.with(|group, cx, _| group.plan_voters(cx, &members, &unwanted));
    fixture.propose();
    assert_eq!(fixture.group.voters(), voters("abcd"));
}

#[test]
fn a_dead_voters_recent_answer_does_not_count_for_a_removal() {
    let unwanted = BTreeSet::from([voter('a').node]);
    for (third, is_removed) in
        [(alive('c'), true), (dead('c', Duration::ZERO), false), (on_new_store('c', Duration::ZERO), false)]
    {
        let mut fixture = Fixture::new('a', "abc");
        fixture.lead('b');
        fixture.accepted_by("b");
        let committed = fixture.group.hard().committed;
        fixture.answered_by("bc", committed);
        let members = [alive('a'), alive('b'), third];
        fixture.with(|group, cx, _| group.plan_voters(cx, &members, &unwanted));
        assert_eq!(fixture.group.is_changing(), is_removed, "{members:?}");
    }
}

#[test]
fn a_voter_removed_by_a_document_it_never_accepted_stops_voting() {
    let (mut leader, mut gone) = (Fixture::new('a', "abc"), Fixture::new('c', "abc"));
    leader.lead('b');
    leader.accepted_by("b");
    let unwanted = BTreeSet::from([voter('c').node]);
    let before = leader.group.hard().committed;
    leader.answered_by("b", before);
    leader.with(|group, cx, _| group.plan_voters(cx, &[], &unwanted));
    leader.propose();
    leader.accepted_by("b");
    let committed = leader.group.hard().committed.unwrap();
    assert_eq!(committed.hash, leader.group.hard().accepted.hash);
    gone.shelf.documents.extend(leader.shelf.documents.iter().cloned());
    gone.with(|group, cx, shelf| group.learn(cx, shelf, committed, &voter('a').node));
    assert_eq!((gone.group.voters(), gone.group.role()), (voters("ab"), Role::Observer));
    gone.facts.clear();
    gone.time_out();
    assert!(gone.sent().is_empty(), "a removed voter does not campaign");
}

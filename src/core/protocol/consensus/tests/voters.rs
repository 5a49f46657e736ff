//! Changes of the voter set (C7).

use super::*;

fn dead(name: char, since: Duration) -> Member {
    Member { voter: voter(name), alive: false, since }
}

/// A node that is back on another store.
fn reborn(name: char, since: Duration) -> Member {
    Member { voter: stored(name, 2), alive: true, since }
}

/// Voters, members, the operator's removals, the expected next voters, and the reason.
type Case = (&'static str, Vec<Member>, &'static str, Option<VoterChange>, &'static str);

#[test]
fn voters_come_in_twos_go_when_they_are_lost_and_stay_odd() {
    let add = |name| Some(VoterChange::Add(voter(name)));
    let remove = |name| Some(VoterChange::Remove(voter(name)));
    let short = REPLACE_AFTER - Duration::from_micros(1);
    let with = |more: &[Member]| {
        let named = |name: &char| !more.iter().any(|m| m.voter.node == voter(*name).node);
        "abc".chars().filter(named).map(alive).chain(more.iter().cloned()).collect::<Vec<_>>()
    };
    let all = |names: &str| names.chars().map(alive).collect::<Vec<_>>();

    let table: &[Case] = &[
        ("abc", with(&[]), "", None, "nobody else is there"),
        ("abc", with(&[alive('d')]), "", None, "four are no better than three"),
        ("abc", with(&[alive('d'), alive('e')]), "", add('d'), "five are"),
        ("abc", with(&[dead('d', REPLACE_AFTER), alive('e')]), "", None, "the dead are no spare"),
        ("abc", with(&[dead('d', short), alive('e'), alive('f')]), "", add('e'), "whoever lives is"),
        ("abc", with(&[alive('d'), alive('e')]), "d", None, "the unwanted are no spare"),
        ("abc", with(&[reborn('c', short), alive('d')]), "", None, "no node votes twice"),
        ("abcd", all("abcd"), "", None, "nobody is there to make it odd"),
        ("abcd", all("abcde"), "", add('e'), "one more makes it odd"),
        ("abcde", all("abcdefg"), "", None, "five are enough"),
        ("abc", with(&[dead('c', REPLACE_AFTER)]), "", None, "two are no better than three of which one is lost"),
        (
            "abc",
            with(&[dead('c', REPLACE_AFTER), alive('d')]),
            "",
            add('d'),
            "of two none may be lost: who replaces it comes first",
        ),
        ("abcd", [all("abd"), vec![dead('c', REPLACE_AFTER)]].concat(), "", remove('c'), "and then it goes"),
        ("abcde", [all("abcdf"), vec![dead('e', REPLACE_AFTER)]].concat(), "", remove('e'), "of four one may be lost"),
        (
            "abc",
            with(&[reborn('c', REPLACE_AFTER), alive('d')]),
            "",
            add('d'),
            "its other self takes no place beside it",
        ),
        ("abc", with(&[dead('c', short), alive('d')]), "", None, "it may come back"),
        ("abcd", [all("abc"), vec![dead('d', REPLACE_AFTER)]].concat(), "", remove('d'), "three are better than four"),
        (
            "abcde",
            [all("abc"), vec![dead('d', REPLACE_AFTER), dead('e', REPLACE_AFTER)]].concat(),
            "",
            remove('d'),
            "three that live bear a loss, five of which two are dead bear none",
        ),
        ("abcde", [all("abcd"), vec![dead('e', REPLACE_AFTER)]].concat(), "", None, "five with one dead bear another"),
        ("abc", with(&[reborn('c', REPLACE_AFTER)]), "", remove('c'), "its other self takes its place"),
        ("abc", with(&[reborn('c', short)]), "", None, "the old store may come back"),
        ("abc", all("abc"), "b", remove('b'), "an operator says so"),
        ("a", all("a"), "a", None, "the last one stays"),
    ];

    for (names, members, unwanted, step, why) in table {
        let fixture = Fixture::new('a', names);
        let unwanted = unwanted.chars().map(|name| voter(name).node).collect();
        assert_eq!(fixture.group.next_step(&voters(names), members, &unwanted, |_| true), *step, "{why}");
    }
}

#[test]
fn voters_are_counted_as_nodes_come_and_go() {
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
    assert!(!fixture.group.is_changing(), "and holds nothing");

    fixture.answered_by("d", first);
    fixture.plan(&members);
    assert!(fixture.group.is_changing());

    fixture.propose();
    assert_eq!(fixture.group.voters(), voters("abcd"), "C7: from when it is accepted");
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
    assert_eq!(fixture.group.voters(), voters("abce"), "one document, one voter");
}

#[test]
fn a_node_that_does_not_vote_in_its_region_neither_campaigns_nor_leads_on() {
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
    assert_eq!(fixture.group.role(), Role::Observer, "its last duty is done");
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
    assert!(!fixture.group.is_changing(), "two of four");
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
    let members = [alive('a'), alive('b'), reborn('c', REPLACE_AFTER), alive('d')];
    fixture.answered_by("b", committed);
    fixture.with(|group, cx, _| group.plan_voters(cx, &members, &unwanted));
    assert!(!fixture.group.is_changing(), "of b and c, one is nobody any more");
    // A lost voter is replaced first.
    fixture.answered_by("bd", committed);
    fixture.with(|group, cx, _| group.plan_voters(cx, &members, &unwanted));
    fixture.propose();
    assert_eq!(fixture.group.voters(), voters("abcd"));
}

#[test]
fn a_dead_voters_recent_answer_does_not_count_for_a_removal() {
    let unwanted = BTreeSet::from([voter('a').node]);
    for (of_c, may_go) in [(alive('c'), true), (dead('c', Duration::ZERO), false), (reborn('c', Duration::ZERO), false)]
    {
        let mut fixture = Fixture::new('a', "abc");
        fixture.lead('b');
        fixture.accepted_by("b");
        let committed = fixture.group.hard().committed;
        fixture.answered_by("bc", committed);
        let members = [alive('a'), alive('b'), of_c];
        fixture.with(|group, cx, _| group.plan_voters(cx, &members, &unwanted));
        assert_eq!(fixture.group.is_changing(), may_go, "{members:?}");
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
    assert!(gone.sent().is_empty(), "nor does it ask for votes");
}

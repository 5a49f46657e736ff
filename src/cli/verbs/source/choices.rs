//! What a source offers to a room for which the user has given no pattern, and the question which of it is meant.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal as _;

use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::error::CliError;
use crate::print::output::{print_note, printable};
use sensorctl_values::vec_map::VecSet;

/// Choices that are listed.
const LISTED_MAX: usize = 40;

/// A channel that measures a quantity of rooms.
#[derive(Clone)]
pub(super) struct Candidate {
    pub channel: String,
    pub quantity: String,
    /// Its last value with the unit, if it has reported.
    pub value: Option<String>,
}

/// Channels that are known to be in one place.
pub(super) struct Choice {
    pub patterns: Vec<String>,
    pub members: Vec<Candidate>,
}

/// Sorts channels into sensors.
///
/// | channels | choices |
/// |---|---|
/// | with one parent, each of another quantity | one: `PARENT/**` |
/// | with one parent, and a quantity twice, as indoors and outdoors | one for each channel |
/// | all that there are, each of another quantity and alone below a common grandparent | one, with all their patterns |
///
/// `is_alone` says whether a parent has no other channels than these, so that a wildcard can stand for them.
pub(super) fn of(candidates: &[Candidate], is_alone: impl Fn(&str) -> bool) -> Vec<Choice> {
    let mut by_parent: BTreeMap<&str, Vec<Candidate>> = BTreeMap::new();
    for candidate in candidates {
        by_parent.entry(parent_of(&candidate.channel)).or_default().push(candidate.clone());
    }

    let grandparents: VecSet<&str> = by_parent.keys().map(|parent| parent_of(parent)).collect();
    let are_one_device = by_parent.len() == candidates.len()
        && grandparents.len() == 1
        && !grandparents.contains("")
        && differ_in_quantity(candidates);

    let mut choices = Vec::new();
    for (parent, members) in by_parent {
        if !differ_in_quantity(&members) {
            choices.extend(members.into_iter().map(|member| Choice::by_name(vec![member])));
        } else if !parent.is_empty() && is_alone(parent) {
            choices.push(Choice { patterns: vec![format!("{parent}/**")], members });
        } else {
            choices.push(Choice::by_name(members));
        }
    }
    if are_one_device { vec![Choice::join(choices)] } else { choices }
}

/// Lists the choices, and asks which are in the room.
///
/// # Errors
/// Without a terminal, or without a valid answer.
pub(super) async fn ask(room: &str, mut choices: Vec<Choice>) -> Result<Choice, CliError> {
    print_note("the source has these sensors:");
    for (number, choice) in (1..=LISTED_MAX).zip(&choices) {
        print_note(&printable(&format!("{number:>3}  {}", choice.line())));
    }
    if choices.len() > LISTED_MAX {
        print_note(&format!("and {} more", choices.len() - LISTED_MAX));
    }

    let unanswered = CliError::failed(format!("the source runs, but it is not known which sensors are in {room}"))
        .hint("run this again with --channels PATTERN for each of them");
    if !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
        return Err(unanswered);
    }

    eprint!("which of them are in {room}? Type their numbers: ");
    let mut answer = String::new();
    BufReader::new(tokio::io::stdin()).read_line(&mut answer).await?;
    let numbers = numbers_in(&answer, choices.len()).ok_or(unanswered)?;
    Ok(Choice::join(numbers.into_iter().rev().map(|number| choices.remove(number - 1)).collect()))
}

impl Choice {
    fn by_name(members: Vec<Candidate>) -> Self {
        Self { patterns: members.iter().map(|member| member.channel.clone()).collect(), members }
    }

    fn join(choices: Vec<Self>) -> Self {
        let patterns = choices.iter().flat_map(|choice| choice.patterns.clone()).collect();
        Self { patterns, members: choices.into_iter().flat_map(|choice| choice.members).collect() }
    }

    fn line(&self) -> String {
        let values = self
            .members
            .iter()
            .map(|member| format!("{} {}", member.quantity, member.value.as_deref().unwrap_or("not reported yet")));
        format!("{}  ({})", self.patterns.join(" "), values.collect::<Vec<_>>().join(", "))
    }
}

/// The numbers of an answer, if it has some and all are from 1 to `count`.
fn numbers_in(answer: &str, count: usize) -> Option<BTreeSet<usize>> {
    let words = answer.split(|c: char| c == ',' || c.is_whitespace()).filter(|word| !word.is_empty());
    let numbers: BTreeSet<usize> = words.map(|word| word.parse().ok()).collect::<Option<_>>()?;
    (*numbers.first()? >= 1 && *numbers.last()? <= count).then_some(numbers)
}

pub(super) fn parent_of(channel: &str) -> &str {
    channel.rsplit_once('/').map_or("", |(parent, _)| parent)
}

fn differ_in_quantity(members: &[Candidate]) -> bool {
    members.iter().map(|member| &member.quantity).collect::<VecSet<_>>().len() == members.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn channels_are_one_choice_only_if_they_are_known_to_be_in_one_place() {
        for (channels, expected) in [
            ("g/am/t=t g/am/h=h", "g/am/**"),
            ("s/t_0/tC=t s/h_0/rh=h", "s/h_0/** s/t_0/**"),
            ("s/t_100/tC=t s/t_101/tC=t", "s/t_100/** | s/t_101/**"),
            ("north/t=t south/h=h", "north/** | south/**"),
            ("w/in=t w/out=t w/h=h", "w/in | w/out | w/h"),
            ("t=t", "t"),
        ] {
            let candidate = |text: &str| {
                let (channel, quantity) = text.split_once('=').unwrap();
                Candidate { channel: channel.into(), quantity: quantity.into(), value: None }
            };
            let choices = of(&channels.split(' ').map(candidate).collect::<Vec<_>>(), |_| true);
            let patterns: Vec<_> = choices.iter().map(|choice| choice.patterns.join(" ")).collect();
            assert_eq!(patterns.join(" | "), expected);
        }
    }

    #[test]
    fn an_answer_has_only_numbers_of_the_list() {
        assert_eq!(numbers_in("3, 1 3\n", 3), Some([1, 3].into()));
        assert!(["", "0", "4", "1 x"].iter().all(|answer| numbers_in(answer, 3).is_none()));
    }
}

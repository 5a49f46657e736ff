//! Settles what the columns are that look like counters by their names or units, and yet fall.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};

use crate::error::CliError;
use crate::print::output::print_note;
use crate::verbs::import::plan::{Plan, Planned};
use sensorctl_values::reading::SeriesKind;

/// Maximum columns that a refusal lists.
const LISTED_MAX: usize = 10;
const MEANINGS: &str = "sum if each value is the amount of its interval, counter if it is a total that is reset, \
    or amount if it is a level, such as a battery's charge";

/// A value of `--kind`.
#[derive(Clone)]
pub(super) struct KindArg {
    /// A column or channel. Without one, it is meant for all that look like counters.
    column: Option<String>,
    kind: SeriesKind,
}

impl KindArg {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (column, word) = text.rsplit_once('=').map_or((None, text), |(column, word)| (Some(column), word));
        let kind = kind_named(word).ok_or_else(|| format!("{word:?} is not a kind; write {MEANINGS}"))?;
        Ok(Self { column: column.map(|column| column.trim().to_owned()), kind })
    }

    /// Whether the option names this channel or its column, or is for all counters and the channel looks like one.
    fn applies_to(&self, planned: &Planned) -> bool {
        let Some(name) = &self.column else { return planned.looks_like_counter() };

        let name = name.to_lowercase();
        let channel = planned.channel.to_lowercase();
        planned.column.to_lowercase() == name || channel == name || channel.ends_with(&format!("/{name}"))
    }
}

fn kind_named(word: &str) -> Option<SeriesKind> {
    serde_json::from_value(word.trim().to_lowercase().into()).ok()
}

/// Gives the channels the kinds that the options name.
///
/// # Errors
/// If an option applies to no column.
pub(super) fn apply(plan: &mut Plan, args: &[KindArg]) -> Result<(), CliError> {
    let (named, general): (Vec<_>, Vec<_>) = args.iter().partition(|arg| arg.column.is_some());
    // An option that names a column comes last, and so wins.
    for arg @ KindArg { column, kind } in general.into_iter().chain(named) {
        let meant: Vec<&mut Planned> = plan.channels.iter_mut().filter(|planned| arg.applies_to(planned)).collect();
        if meant.is_empty() {
            let why = match column {
                Some(name) => format!("--kind: the table has no column or channel {name:?}"),
                None => "--kind: no column looks like a counter".to_owned(),
            };
            return Err(CliError::usage(why).hint("write --kind COLUMN=KIND; --dry-run lists the columns"));
        }

        let rising = meant.iter().filter(|planned| column.is_none() && planned.steps.fall.is_none());
        let rising: Vec<&str> = rising.map(|planned| planned.column.as_str()).take(LISTED_MAX).collect();
        if *kind != SeriesKind::Counter && !rising.is_empty() {
            print_note(&format!(
                "--kind also applies to columns that never fall: {}; add --kind COLUMN=counter for a meter's total",
                rising.join(", ")
            ));
        }

        for planned in meant {
            planned.declared.kind = Some(*kind);
        }
    }
    Ok(())
}

/// Asks for the kind of each doubtful channel that is not in `by_rule`.
///
/// # Errors
/// Without a terminal, or without an answer.
pub(super) fn settle(plan: &mut Plan, by_rule: &BTreeSet<String>) -> Result<(), CliError> {
    let doubtful = plan.channels.iter_mut().filter(|planned| planned.doubt().is_some());
    let open: Vec<&mut Planned> = doubtful.filter(|planned| !by_rule.contains(&planned.channel)).collect();
    let Some(first) = open.first() else { return Ok(()) };
    let hint = format!(
        "add --kind \"{}=KIND\", or --kind KIND for all columns that look like counters, also those that never fall. \
         KIND is {MEANINGS}",
        first.channel
    );

    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        let listed: Vec<String> = open.iter().take(LISTED_MAX).filter_map(|planned| planned.doubt()).collect();
        let more =
            if open.len() > LISTED_MAX { format!(", as do {} more", open.len() - LISTED_MAX) } else { String::new() };
        return Err(CliError::usage(format!("{}{more}; nothing was written", listed.join("; "))).hint(hint));
    }

    for planned in open {
        print_note(&format!("{}. Answer {MEANINGS}", planned.doubt().unwrap_or_default()));
        eprint!("What is it? [sum/counter/amount] ");
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        let Some(kind) = kind_named(&answer) else {
            return Err(CliError::usage("no kind was given; nothing was written").hint(hint));
        };
        planned.declared.kind = Some(kind);
    }
    Ok(())
}

//! Describes a message in a few words, for `sensorctl monitor` and the log level `trace`.
//!
//! Invariant: a description has no key, token or body of a query, and no text that a peer has chosen freely.

use sensorctl_core::data::state::entry::{KeyedEntry, Value};
use sensorctl_core::interface::message::agreement::Refusal;
use sensorctl_core::interface::message::content::Content;
use sensorctl_core::interface::message::query::{Ask, Outcome};
use sensorctl_core::interface::message::relay::Carried;
use sensorctl_core::interface::message::{
    AgreementMessage, ContentMessage, GossipMessage, Message, QueryMessage, RelayMessage, SessionMessage, UplinkMessage,
};
use sensorctl_core::interface::notice::Notice;
use sensorctl_values::id::{Channel, GroupId, Term};

/// A larger batch of an uplink is not searched for readings.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// What matters about a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Description {
    pub text: String,
    /// True for what a healthy cluster sends all the time.
    pub is_routine: bool,
    /// The type of the message that a relay carries.
    pub carries: Option<&'static str>,
}

impl Description {
    fn routine(text: impl Into<String>) -> Self {
        Self { text: text.into(), is_routine: true, carries: None }
    }

    fn notable(text: impl Into<String>) -> Self {
        Self { text: text.into(), is_routine: false, carries: None }
    }
}

pub(crate) fn describe(message: &Message) -> Description {
    match message {
        Message::Session(SessionMessage::Error(error)) => Description::notable(format!("{:?}", error.code)),
        Message::Gossip(message) => describe_gossip(message),
        Message::Agreement(message) => describe_agreement(message),
        Message::Content(message) => describe_content(message),
        Message::Relay(RelayMessage::Relay(relay)) => describe_carried(&relay.message),
        Message::Relay(RelayMessage::RelayAnswer(answer)) => describe_answers(&answer.answers),
        Message::Query(message) => Description::routine(describe_query(message)),
        Message::Session(SessionMessage::Hello(_) | SessionMessage::Keepalive(_))
        | Message::Access(_)
        | Message::News(_)
        | Message::Uplink(_)
        | Message::History(_)
        | Message::TestEntry(_) => Description::routine(""),
    }
}

/// The readings that a message carries, by push or by repair.
pub(crate) fn readings(message: &Message) -> Vec<KeyedEntry> {
    let entries = match message {
        Message::Gossip(GossipMessage::SensorUpdate(update)) => &update.entries,
        Message::Gossip(GossipMessage::StateUpdate(update)) => &update.entries,
        Message::Uplink(UplinkMessage::UplinkBatch(batch)) => {
            return batch.messages(BATCH_BYTES_MAX).unwrap_or_default().iter().flat_map(readings).collect();
        }
        _ => return Vec::new(),
    };
    entries.iter().filter(|entry| !entry.channel.is_system()).cloned().collect()
}

/// A channel with its value, such as `door = 1`. The values of the system's channels are left out.
pub fn describe_reading(channel: &Channel, value: &Value) -> String {
    let name = channel.written().escape_debug().to_string();
    let reading = if channel.is_system() { None } else { value.reading() };
    match reading.and_then(|reading| reading.value) {
        Some(value) => format!("{name} = {value}"),
        None => name,
    }
}

/// A note on what the messages have achieved at a gateway, if the notice is one that a monitor shows.
pub(crate) fn note(notice: &Notice) -> Option<String> {
    Some(match notice {
        Notice::BecameLeader { group: GroupId::Top, term } => format!("leads the top in term {}", term.get()),
        Notice::BecameLeader { term, .. } => format!("leads in term {}", term.get()),
        Notice::SteppedDown { group: GroupId::Top, .. } => "steps down at the top".to_owned(),
        Notice::SteppedDown { .. } => "steps down".to_owned(),
        Notice::Committed { group, position, .. } => format!("{} committed", checkpoint(group, position.index.get())),
        Notice::Suspected { node, .. } => format!("suspects {node}"),
        Notice::Died { node } => format!("has lost {node}"),
        Notice::Left { node } => format!("sees {node} leave"),
        _ => return None,
    })
}

fn describe_gossip(message: &GossipMessage) -> Description {
    match message {
        GossipMessage::SensorUpdate(update) => Description::routine(describe_entries(&update.entries)),
        GossipMessage::StateUpdate(update) if update.entries.is_empty() => Description::routine("no entries"),
        GossipMessage::StateUpdate(update) => Description::notable(describe_entries(&update.entries)),
        GossipMessage::StateDigest(digest) => Description::routine(format!("of {} entries", digest.count)),
        GossipMessage::StateRequest(_)
        | GossipMessage::Confirm(_)
        | GossipMessage::Prune(_)
        | GossipMessage::Graft(_)
        | GossipMessage::Release(_) => Description::routine(""),
    }
}

/// Names a single entry, and counts several.
fn describe_entries(entries: &[KeyedEntry]) -> String {
    let [entry] = entries else { return format!("{} entries", entries.len()) };
    format!("{}:{}", entry.origin, describe_reading(&entry.channel, &entry.value))
}

fn describe_agreement(message: &AgreementMessage) -> Description {
    let group = message.group();
    match message {
        AgreementMessage::Heartbeat(heartbeat) => Description::routine(term(group, heartbeat.term)),
        AgreementMessage::HeartbeatAck(ack) => Description::routine(term(group, ack.term)),
        AgreementMessage::ElectionRequest(request) => {
            let phase = if request.pre { "pre-vote, " } else { "" };
            Description::notable(format!("{phase}{}", term(group, request.term)))
        }
        AgreementMessage::ElectionVote(vote) => {
            let phase = if vote.pre { "pre-vote " } else { "" };
            let answer = if vote.granted { format!("yes, {}", term(group, vote.term)) } else { refusal(vote.reason) };
            Description::notable(format!("{phase}{answer}"))
        }
        AgreementMessage::CheckpointPropose(propose) => Description::notable(checkpoint(group, propose.index.get())),
        AgreementMessage::CheckpointAck(ack) if ack.accepted => {
            Description::notable(checkpoint(group, ack.index.get()))
        }
        AgreementMessage::CheckpointAck(ack) => Description::notable(refusal(ack.reason)),
    }
}

fn term(group: &GroupId, term: Term) -> String {
    let level = if *group == GroupId::Top { "top " } else { "" };
    format!("{level}term {}", term.get())
}

fn checkpoint(group: &GroupId, index: u64) -> String {
    let level = if *group == GroupId::Top { "global " } else { "" };
    format!("{level}checkpoint {index}")
}

fn refusal(reason: Option<Refusal>) -> String {
    let why = match reason {
        Some(Refusal::StaleTerm) => "old term",
        Some(Refusal::VotedOther) => "has voted",
        Some(Refusal::Behind) => "behind",
        Some(Refusal::HearsLeader) => "has a leader",
        Some(Refusal::Malformed) => "malformed",
        Some(Refusal::Other) | None => "refused",
    };
    format!("no: {why}")
}

fn describe_content(message: &ContentMessage) -> Description {
    let (content, hash) = match message {
        ContentMessage::CheckpointFetch(fetch) => (fetch.content, fetch.hash),
        ContentMessage::CheckpointBody(chunk) => (chunk.content, chunk.hash),
    };
    let content = if content == Content::Document { "document" } else { "body" };
    Description::routine(format!("{content} {}", hash.short()))
}

fn describe_carried(carried: &Carried) -> Description {
    let (kind, description) = match carried {
        Carried::Agreement(message) => (message.type_name(), describe_agreement(message)),
        Carried::Content(message) => (message.type_name(), describe_content(message)),
    };
    Description { carries: Some(kind), ..description }
}

/// The answers of a region's voters are all of one type, and mostly equal.
fn describe_answers(answers: &[Carried]) -> Description {
    let Some(first) = answers.first() else { return Description::routine("") };
    let mut texts: Vec<String> = answers.iter().map(|answer| describe_carried(answer).text).collect();
    texts.dedup();

    let voters = if answers.len() > 1 { format!(" ({} voters)", answers.len()) } else { String::new() };
    Description { text: texts.join("; ") + &voters, ..describe_carried(first) }
}

fn describe_query(message: &QueryMessage) -> String {
    match message {
        QueryMessage::Query(query) => match &query.ask {
            Ask::Start { path, .. } => format!("{} for {}", topic(path), query.to),
            Ask::Part(number) => format!("part {number} from {}", query.to),
            Ask::Hold(_) => format!("the copy of a receiver for {}", query.to),
        },
        QueryMessage::QueryAnswer(answer) => match &answer.outcome {
            Outcome::Part(part) if part.number == 0 => format!("status {} from {}", part.status, answer.by),
            Outcome::Part(part) => format!("part {} from {}", part.number, answer.by),
            Outcome::Failed(_) => format!("failed at {}", answer.by),
        },
    }
}

/// The start of a path, such as `/v1/alarms`. What follows may be a secret, as in the link of a notification.
pub(crate) fn topic(path: &str) -> &str {
    let without_query = path.split('?').next().unwrap_or_default();
    let Some(start) = without_query.find("/v1/") else { return "a request" };

    let rest = &without_query[start + "/v1/".len()..];
    let length = rest.bytes().take_while(u8::is_ascii_lowercase).count().min(20);
    &without_query[start..start + "/v1/".len() + length]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(frame: &str) -> Description {
        describe(&Message::decode(frame.as_bytes()).unwrap())
    }

    #[test]
    fn a_query_shows_only_the_start_of_its_path() {
        let paths = ["/via/gw-2/v1/tokens/secret?x=secret", "/ack/gw-1/secret", "/v1/\u{1b}[2J", "/a?/v1/secret"];

        assert_eq!(paths.map(topic), ["/v1/tokens", "a request", "/v1/", "a request"]);
    }

    #[test]
    fn the_copy_of_a_receiver_shows_only_its_recipient() {
        let copy = r#"{"type":"QUERY","id":7,"to":"gw-2","route":["gw-1"],"role":"read","ask":{"hold":"c2VjcmV0"}}"#;

        assert_eq!(described(copy), Description::routine("the copy of a receiver for gw-2"));
    }

    #[test]
    fn an_error_shows_its_code_and_not_the_words_of_the_peer() {
        let error = described(r#"{"type":"ERROR","code":"protocol","message":"\u001b[2J secret"}"#);

        assert_eq!(error, Description::notable("Protocol"));
    }
}

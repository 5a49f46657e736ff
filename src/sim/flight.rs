//! Messages in flight on a connection. They are kept in as little memory as possible, since a large cluster has
//! millions of them.

use sensorctl_core::data::state::entry::KeyedEntry;
use sensorctl_core::interface::message::gossip::SensorUpdate;
use sensorctl_core::interface::message::{GossipMessage, Message};

/// A message in flight, or the end of the connection.
#[derive(Debug)]
pub(crate) struct Flight(Kind);

#[derive(Debug)]
enum Kind {
    /// Nearly all messages are updates with one or two entries.
    Update(Box<[KeyedEntry]>),
    Other(Box<Message>),
    End,
}

impl Flight {
    /// The end of the connection: nothing follows.
    pub(crate) const END: Self = Self(Kind::End);

    /// The message that arrives; `None` at the end of the connection.
    pub(crate) fn land(self) -> Option<Box<Message>> {
        match self.0 {
            Kind::Update(entries) => {
                Some(Box::new(GossipMessage::SensorUpdate(SensorUpdate { entries: entries.into() }).into()))
            }
            Kind::Other(message) => Some(message),
            Kind::End => None,
        }
    }
}

impl From<Message> for Flight {
    fn from(message: Message) -> Self {
        match message {
            Message::Gossip(GossipMessage::SensorUpdate(update)) => Self(Kind::Update(update.entries.into())),
            message => Self(Kind::Other(Box::new(message))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::hlc::Hlc;
    use sensorctl_core::data::state::entry::{Entry, Key, Scope, Value};
    use sensorctl_core::interface::message::gossip::Prune;
    use sensorctl_values::id::{Channel, NodeId};

    #[test]
    fn a_message_in_flight_arrives_unchanged() {
        let key = Key::new(NodeId::new("a").unwrap(), Channel::new("t").unwrap());
        let entry = Entry { value: Value::of(&1), stamp: Hlc::from_bits(7), scope: Scope::Global };
        let update =
            Message::Gossip(GossipMessage::SensorUpdate(SensorUpdate { entries: vec![KeyedEntry::new(&key, &entry)] }));
        for message in
            [update, Message::Gossip(GossipMessage::Prune(Prune { origins: vec![key.origin], all_but: None }))]
        {
            assert_eq!(Flight::from(message.clone()).land(), Some(Box::new(message)));
        }
        assert_eq!(Flight::END.land(), None);
    }
}

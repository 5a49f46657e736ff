//! Lets clients of MQTT 3.1 and 5 look like those of 3.1.1. The properties of version 5 are not used.

use rumqttc::mqttbytes::{QoS, v4};
use rumqttc_v5::mqttbytes::v5;
use tokio_util::bytes::BytesMut;
use tokio_util::codec::{Decoder, Encoder};

use sensorctl_runtime::entropy;

/// The bit of the protocol level by which a broker says that it is a bridge.
const BRIDGE: u8 = 0x80;

/// Why a connection cannot go on.
#[derive(Debug, thiserror::Error)]
pub(super) enum CodecError {
    /// The connection was lost, so the client's will applies.
    #[error("the connection has ended")]
    Lost,
    #[error("it speaks none of the MQTT versions 3.1, 3.1.1 and 5")]
    Version,
    #[error("a packet cannot be read: {0}")]
    Malformed(String),
}

impl From<std::io::Error> for CodecError {
    fn from(_: std::io::Error) -> Self {
        Self::Lost
    }
}

fn malformed(error: impl ToString) -> CodecError {
    CodecError::Malformed(error.to_string())
}

/// The packets of one connection.
pub(super) struct Codec {
    pub packet_bytes_max: usize,
    /// Whether the client says that it is a broker.
    pub is_bridge: bool,
    /// The protocol level, once the first packet has told it.
    level: Option<u8>,
    /// In version 5, the server assigns an id to a client without one.
    needs_id: bool,
    /// Filters in the last UNSUBSCRIBE. Version 5 answers each.
    unsubscribed: usize,
}

impl Codec {
    pub(super) fn new(packet_bytes_max: usize) -> Self {
        Self { packet_bytes_max, is_bridge: false, level: None, needs_id: false, unsubscribed: 0 }
    }

    fn v4(&self) -> v4::Codec {
        v4::Codec { max_incoming_size: self.packet_bytes_max, max_outgoing_size: self.packet_bytes_max }
    }

    fn v5(&self) -> v5::Codec {
        v5::Codec { max_incoming_size: self.packet_bytes_max.try_into().ok(), max_outgoing_size: None }
    }

    /// Reads the level from the start of CONNECT, and rewrites that of 3.1 as 3.1.1. `None` until enough has arrived.
    fn read_level(&mut self, input: &mut BytesMut) -> Result<Option<u8>, CodecError> {
        // The packet's type, then its length in digits of seven bits.
        let (length, start) = match input[..] {
            [0x10, low @ ..0x80, ..] => (usize::from(low), 2),
            [0x10, low, high @ ..0x80, ..] => (usize::from(low & 0x7F) | usize::from(high) << 7, 3),
            [] | [0x10] | [0x10, _] => return Ok(None),
            _ => return Err(malformed("the first packet is not CONNECT, or is too long")),
        };
        let Some(body) = input.get(start..start + length) else { return Ok(None) };

        let matching = body.strip_prefix(b"\0\x04MQTT").or_else(|| body.strip_prefix(b"\0\x06MQIsdp"));
        let (stated, rest) = matching.and_then(<[u8]>::split_first).ok_or(CodecError::Version)?;
        self.is_bridge = stated & BRIDGE != 0;
        let level = match stated & !BRIDGE {
            3 | 4 => 4,
            5 => 5,
            _ => return Err(CodecError::Version),
        };

        // Write the packet back with the standard's protocol name and this level.
        let body = [&b"\0\x04MQTT"[..], &[level], rest].concat();
        let digits = match body.len() {
            short @ ..0x80 => vec![short as u8],
            long => vec![long as u8 | 0x80, (long >> 7) as u8],
        };
        *input = [&[0x10][..], &digits, &body, &input[start + length..]].concat()[..].into();
        Ok(Some(level))
    }

    fn downgrade(&mut self, packet: v5::Packet) -> Result<v4::Packet, CodecError> {
        Ok(match packet {
            v5::Packet::Connect(connect, will, auth) => {
                self.needs_id = connect.client_id.is_empty();
                let last_will = will.map(|will| {
                    v4::LastWill::new(
                        String::from_utf8_lossy(&will.topic),
                        will.message.to_vec(),
                        will.qos,
                        will.retain,
                    )
                });
                let auth = match auth {
                    v5::ConnectAuth::Password { password } | v5::ConnectAuth::UsernamePassword { password, .. } => {
                        v4::ConnectAuth::UsernamePassword { username: String::new(), password }
                    }
                    _ => v4::ConnectAuth::None,
                };
                v4::Packet::Connect(v4::Connect {
                    keep_alive: connect.keep_alive,
                    last_will,
                    auth,
                    ..v4::Connect::new(connect.client_id)
                })
            }
            v5::Packet::Publish(message) if message.topic.is_empty() => {
                return Err(malformed("topic aliases are not offered"));
            }
            v5::Packet::Publish(v5::Publish { dup, qos, retain, topic, pkid, payload, .. }) => {
                v4::Packet::Publish(v4::Publish { dup, qos, retain, topic, pkid, payload })
            }
            v5::Packet::PubRel(release) => v4::Packet::PubRel(v4::PubRel::new(release.pkid)),
            v5::Packet::Subscribe(request) => {
                let filters =
                    request.filters.into_iter().map(|filter| v4::SubscribeFilter::new(filter.path, filter.qos));
                v4::Packet::Subscribe(v4::Subscribe { pkid: request.pkid, filters: filters.collect() })
            }
            v5::Packet::Unsubscribe(request) => {
                self.unsubscribed = request.filters.len();
                v4::Packet::Unsubscribe(v4::Unsubscribe { pkid: request.pkid, topics: request.filters })
            }
            v5::Packet::PingReq => v4::Packet::PingReq,
            v5::Packet::Disconnect(end) if end.reason_code == v5::DisconnectReasonCode::NormalDisconnection => {
                v4::Packet::Disconnect
            }
            v5::Packet::Disconnect(_) => return Err(CodecError::Lost),
            _ => return Err(malformed("its type is unexpected")),
        })
    }

    fn upgrade(&self, packet: v4::Packet) -> Result<v5::Packet, CodecError> {
        Ok(match packet {
            v4::Packet::ConnAck(answer) => {
                let code = match answer.code {
                    v4::ConnectReturnCode::Success => v5::ConnectReturnCode::Success,
                    _ => v5::ConnectReturnCode::NotAuthorized,
                };
                v5::Packet::ConnAck(v5::ConnAck {
                    session_present: false,
                    code,
                    properties: self.needs_id.then(assigned_id),
                })
            }
            v4::Packet::PubAck(answer) => v5::Packet::PubAck(v5::PubAck::new(answer.pkid, None)),
            v4::Packet::PubRec(answer) => v5::Packet::PubRec(v5::PubRec::new(answer.pkid, None)),
            v4::Packet::PubComp(answer) => v5::Packet::PubComp(v5::PubComp::new(answer.pkid, None)),
            v4::Packet::SubAck(answer) => {
                let return_codes = vec![v5::SubscribeReasonCode::Success(QoS::AtMostOnce); answer.return_codes.len()];
                v5::Packet::SubAck(v5::SubAck { pkid: answer.pkid, return_codes, properties: None })
            }
            v4::Packet::UnsubAck(answer) => {
                let reasons = vec![v5::UnsubAckReason::Success; self.unsubscribed];
                v5::Packet::UnsubAck(v5::UnsubAck { pkid: answer.pkid, reasons, properties: None })
            }
            v4::Packet::PingResp => v5::Packet::PingResp,
            _ => return Err(malformed("the listener sends only answers")),
        })
    }
}

impl Decoder for Codec {
    type Item = v4::Packet;
    type Error = CodecError;

    fn decode(&mut self, input: &mut BytesMut) -> Result<Option<v4::Packet>, CodecError> {
        if self.level.is_none() {
            self.level = self.read_level(input)?;
        }
        match self.level {
            None => Ok(None),
            Some(5) => self.v5().decode(input).map_err(malformed)?.map(|packet| self.downgrade(packet)).transpose(),
            Some(_) => self.v4().decode(input).map_err(malformed),
        }
    }
}

impl Encoder<v4::Packet> for Codec {
    type Error = CodecError;

    fn encode(&mut self, packet: v4::Packet, output: &mut BytesMut) -> Result<(), CodecError> {
        match self.level {
            Some(5) => self.v5().encode(self.upgrade(packet)?, output).map_err(malformed),
            _ => self.v4().encode(packet, output).map_err(malformed),
        }
    }
}

fn assigned_id() -> v5::ConnAckProperties {
    v5::ConnAckProperties {
        assigned_client_identifier: Some(format!("{:016x}", entropy::seed())),
        session_expiry_interval: None,
        receive_max: None,
        max_qos: None,
        retain_available: None,
        max_packet_size: None,
        topic_alias_max: None,
        reason_string: None,
        user_properties: Vec::new(),
        wildcard_subscription_available: None,
        subscription_identifiers_available: None,
        shared_subscription_available: None,
        server_keep_alive: None,
        response_information: None,
        server_reference: None,
        authentication_method: None,
        authentication_data: None,
    }
}

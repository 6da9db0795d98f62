//! Parses DNS queries and encodes responses within the client's size limit. Pure. Never panics on untrusted input: a
//! malformed query gets `FORMERR`.

use hickory_proto::ProtoError;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::Record;
use hickory_proto::serialize::binary::{BinDecodable as _, BinEncodable as _, BinEncoder};

use super::answer::Answer;

/// Maximum UDP response size for clients without EDNS.
const PLAIN_MAX: u16 = 512;

/// Maximum UDP message size with EDNS. It is small enough to avoid IP fragmentation.
pub const UDP_MAX: u16 = 1232;

/// Size of the DNS header. A shorter packet cannot even get an error response.
const HEADER: usize = 12;

/// The QR bit in the header's third byte, which marks responses.
const IS_RESPONSE: u8 = 0x80;

/// The transport of a query, which determines the maximum response size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// UDP.
    Udp,
    /// TCP.
    Tcp,
}

/// A parsed DNS request.
#[derive(Clone, Debug)]
pub struct DnsRequest {
    /// The question.
    pub query: Query,
    message: Message,
    transport: Transport,
}

/// How to handle a packet that is not a valid query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InvalidPacket {
    /// Drop it: it is a response, or shorter than a header.
    Ignore,
    /// Send this encoded error response.
    Refuse(Vec<u8>),
}

/// Parses a packet.
///
/// # Errors
/// [`InvalidPacket`] unless it is a well-formed query with exactly one question.
pub fn read(bytes: &[u8], transport: Transport) -> Result<DnsRequest, InvalidPacket> {
    let header = bytes.get(..HEADER).ok_or(InvalidPacket::Ignore)?;
    if header.get(2).is_none_or(|flags| flags & IS_RESPONSE != 0) {
        return Err(InvalidPacket::Ignore);
    }
    let Ok(message) = Message::from_bytes(bytes) else {
        return Err(refuse(header, ResponseCode::FormErr));
    };
    if message.metadata.message_type != MessageType::Query {
        return Err(InvalidPacket::Ignore);
    }
    if message.metadata.op_code != OpCode::Query {
        return Err(refuse(header, ResponseCode::NotImp));
    }
    let [query] = message.queries.as_slice() else {
        return Err(refuse(header, ResponseCode::FormErr));
    };
    let query = query.clone();
    let request = DnsRequest { query, message, transport };
    if request.message.version() > 0 && request.message.edns.is_some() {
        let version = request.reply(Answer::code(ResponseCode::BADVERS), true);
        return Err(version.map_or(InvalidPacket::Ignore, InvalidPacket::Refuse));
    }
    Ok(request)
}

/// Builds an error response from only the header of a packet.
fn refuse(header: &[u8], code: ResponseCode) -> InvalidPacket {
    let byte = |at: usize| header.get(at).copied().unwrap_or(0);
    let id = u16::from_be_bytes([byte(0), byte(1)]);
    let op_code = OpCode::from_u8((byte(2) >> 3) & 0x0f);
    let message = Message::error_msg(id, op_code, code);
    message.to_vec().map_or(InvalidPacket::Ignore, InvalidPacket::Refuse)
}

impl DnsRequest {
    /// Whether the client accepts DNSSEC records (the DO bit).
    #[must_use]
    pub fn dnssec(&self) -> bool {
        let edns = self.message.edns.as_ref();
        edns.is_some_and(|edns| edns.flags().dnssec_ok)
    }

    /// Whether the client validates DNSSEC itself (the CD bit).
    #[must_use]
    pub const fn checking_disabled(&self) -> bool {
        self.message.metadata.checking_disabled
    }

    /// Encodes the response, truncating it to the client's size limit.
    ///
    /// # Errors
    /// A record cannot be encoded. This happens only with records from upstream.
    pub fn reply(&self, answer: Answer, authoritative: bool) -> Result<Vec<u8>, ProtoError> {
        let mut message = Message::response(self.message.metadata.id, OpCode::Query);
        message.metadata.authoritative = authoritative;
        message.metadata.recursion_desired = self.message.metadata.recursion_desired;
        message.metadata.recursion_available = true;
        message.metadata.checking_disabled = self.message.metadata.checking_disabled;
        message.metadata.response_code = answer.code;
        message.metadata.truncation = answer.truncated;
        message.add_query(self.query.clone());
        message.answers = answer.answers;
        message.authorities = answer.authorities;
        message.additionals = answer.additionals;
        if self.message.edns.is_some() {
            let mut edns = Edns::new();
            edns.set_max_payload(UDP_MAX).set_dnssec_ok(self.dnssec()).set_version(0);
            message.set_edns(edns);
        }
        fit(message, self.size_limit())
    }

    fn size_limit(&self) -> u16 {
        match (self.transport, &self.message.edns) {
            (Transport::Tcp, _) => u16::MAX,
            (Transport::Udp, None) => PLAIN_MAX,
            (Transport::Udp, Some(edns)) => edns.max_payload().clamp(PLAIN_MAX, UDP_MAX),
        }
    }
}

/// Encodes a message in at most `room` bytes. Drops the additional section first. If that is not enough, sets the TC
/// flag and drops the authority section and trailing answers. Clients that do not retry over TCP still get the answers
/// that fit.
fn fit(mut message: Message, room: u16) -> Result<Vec<u8>, ProtoError> {
    let limit_bytes = usize::from(room);
    let bytes = encode(&message)?;
    if bytes.len() <= limit_bytes {
        return Ok(bytes);
    }
    message.additionals.clear();
    let bytes = encode(&message)?;
    if bytes.len() <= limit_bytes {
        return Ok(bytes);
    }
    message.authorities.clear();
    message.metadata.truncation = true;
    let all: Vec<Record> = std::mem::take(&mut message.answers);
    let (mut fits, mut too_many) = (0, all.len() + 1);
    let mut best = encode(&message)?;
    while too_many - fits > 1 {
        let half = fits.midpoint(too_many);
        message.answers = all.iter().take(half).cloned().collect();
        let bytes = encode(&message)?;
        if bytes.len() <= limit_bytes {
            (fits, best) = (half, bytes);
        } else {
            too_many = half;
        }
    }
    Ok(best)
}

fn encode(message: &Message) -> Result<Vec<u8>, ProtoError> {
    let mut bytes = Vec::with_capacity(usize::from(PLAIN_MAX));
    message.emit(&mut BinEncoder::new(&mut bytes))?;
    Ok(bytes)
}

//! Tests of the WebSocket and SPDY codecs with valid and malicious input.

use base64::Engine as _;
use proptest::prelude::*;
use skiff_damage::Cases;
use tokio::io::{AsyncWriteExt as _, join, sink};

use super::spdy::Event;
use super::websocket::Side::{Client, Server};
use super::*;

/// Two header blocks, each `streamType: text/plain`, compressed by zlib with the SPDY dictionary.
const BLOCKS: [&str; 2] = ["ePnjxqfCAqYjRnA6KylKTcwNgRQlXAg3AAAAAP//", "IiQPAAAA//8="];
/// A compression bomb that expands to 20,000 zero bytes.
const BOMB: &str = "ePnjxqfC7MExAQAAAMIg+6deDQ9gAAAAAAAAAAAAAAAAAAAAAAAAAFwIAAD//w==";

/// Decodes `bytes` as a WebSocket server would. Returns the (channel, data) messages and the error, if any, that
/// stopped the decoding.
#[tokio::main(flavor = "current_thread")]
async fn by_websocket(bytes: &[u8]) -> (Vec<(u8, Bytes)>, Option<io::ErrorKind>) {
    let mut client = Server.open(join(io::Cursor::new(bytes.to_vec()), sink()));
    let (mut reader, mut read) = (Server.reader(&mut client.from, &client.to), Vec::new());
    loop {
        match reader.on_channel().await {
            Ok(Some(piece)) => read.push(piece),
            end => return (read, end.err().map(|err| err.kind())),
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn by_spdy(bytes: &[u8]) -> (Vec<Event>, Option<io::ErrorKind>) {
    let mut client = spdy::open(join(io::Cursor::new(bytes.to_vec()), sink()));
    let (mut reader, mut read) = (spdy::Reader::new(&mut client.from, &client.to), Vec::new());
    loop {
        match reader.event().await {
            Ok(Some(event)) => read.push(event),
            end => return (read, end.err().map(|err| err.kind())),
        }
    }
}

fn syn_stream(id: u32, block: &str) -> Vec<u8> {
    let block = base64::engine::general_purpose::STANDARD.decode(block).unwrap();
    spdy::data(0x8003_0001, &[&id.to_be_bytes()[..], &[0; 6], &block].concat())
}

#[test]
fn the_websocket_accept_key_matches_the_rfc() {
    assert_eq!(websocket::accept(b"dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
}

#[test]
fn frames_say_how_long_they_are() {
    let cases = [
        (0, vec![0x81, 0]),
        (125, vec![0x81, 125]),
        (126, vec![0x81, 126, 0, 126]),
        (65535, vec![0x81, 126, 255, 255]),
        (65536, vec![0x81, 127, 0, 0, 0, 0, 0, 1, 0, 0]),
    ];
    for (length, head) in cases {
        let content = vec![b'a'; length];
        assert_eq!(Server.text(&content), [head, content].concat(), "{length}");
    }
}

#[test]
fn a_message_keeps_its_channel_over_fragments_and_pings() {
    let frames = b"\x02\x80\0\0\0\0\0\x81\0\0\0\0\x04\x89\x80\0\0\0\0\x80\x81\x01\0\0\0\x60\x82\x82\0\0\0\0\0b";
    assert_eq!(by_websocket(frames).0, [(4, "a".into()), (0, "b".into())]);
}

#[test]
fn hostile_frames_end_the_connection() {
    let invalid = Some(io::ErrorKind::InvalidData);
    let cases: [(&str, &[u8]); 6] = [
        ("no mask", b"\x82\x01a"),
        ("an extension", b"\xc2\x80\0\0\0\0"),
        ("a long ping", b"\x89\xfe\xff\xff\0\0\0\0"),
        ("a ping in fragments", b"\x09\x80\0\0\0\0"),
        ("a fragment of nothing", b"\x80\x80\0\0\0\0"),
        ("a message in a message", b"\x02\x80\0\0\0\0\x82\x80\0\0\0\0"),
    ];
    for (name, bytes) in cases {
        assert_eq!(by_websocket(bytes).1, invalid, "{name}");
    }
    let endless = by_websocket(&[&[0x82][..], &[0xff; 13 + PIECE_MAX]].concat());
    assert_eq!((endless.0.len(), endless.1), (1, Some(io::ErrorKind::UnexpectedEof)));
    let cases = [
        ("a long control frame", b"\x80\x03\0\x01\0\xff\xff\xff".to_vec()),
        ("another version", spdy::data(0x8002_0006, &[0; 4])),
        ("a bomb", syn_stream(1, BOMB)),
        ("half a block", syn_stream(1, &BLOCKS[0][..20])),
        ("one id twice", BLOCKS.map(|block| syn_stream(1, block)).concat()),
    ];
    for (name, bytes) in cases {
        assert_eq!(by_spdy(&bytes).1, invalid, "{name}");
    }
}

#[test]
fn headers_are_read_beyond_the_window_of_zlib() {
    let ids = (1..5000).step_by(2);
    let mut bytes: Vec<_> =
        ids.clone().flat_map(|id| syn_stream(id, BLOCKS[usize::from(id > 1)])).collect();
    bytes.extend(b"\0\0\0\x03\x01\0\0\x01a");
    let opened = ids.map(|id| Event::Open(id, [("streamtype".into(), "text/plain".into())].into()));
    assert_eq!(
        by_spdy(&bytes).0,
        opened.chain([Event::Data(3, "a".into()), Event::Fin(3)]).collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn an_agent_can_send_output_only() {
    for end in [End::Exited(0), End::Exited(130), End::Failed("no".into())].map(Output::End) {
        let bytes = record::encode(end.clone().encode());
        assert_eq!(Output::decode(record::read(&mut &*bytes).await.unwrap()), Some(end));
    }
    for (channel, data) in [(0, "a"), (255, "\x01"), (3, "{}"), (3, "[")] {
        assert_eq!(Output::decode((channel, data.into())), None);
    }
    let long = record::read(&mut &[0xff; 5][..]).await;
    assert_eq!(long.unwrap_err().kind(), io::ErrorKind::InvalidData);
}

#[tokio::test(start_paused = true)]
async fn a_dead_peer_is_found_without_reading() {
    let (near, mut far) = tokio::io::duplex(64);
    far.write_all(b"unread").await.unwrap();
    drop(far);
    let client = Server.open(near);
    tokio::time::timeout(std::time::Duration::from_secs(60), client.to.broken()).await.unwrap();
}

proptest! {
    #[test]
    fn a_server_reads_what_a_client_wrote(length in 0..3 * PIECE_MAX) {
        let data = (0..251).cycle().take(length).collect::<Bytes>();
        let (pieces, error) = by_websocket(&[Client.on_channel((7, data.clone())), Client.close()].concat());
        prop_assert!(error.is_none() && pieces.iter().all(|(on, piece)| *on == 7 && piece.len() <= PIECE_MAX));
        prop_assert_eq!(pieces.into_iter().flat_map(|(_, piece)| piece).collect::<Bytes>(), data);
    }
}

/// Damages a sequence of frames. The frames before the first damaged byte must be delivered unchanged, and `size` must
/// not count more payload than was sent.
fn assert_damage_is_contained<T: PartialEq + std::fmt::Debug>(
    frames: &[Vec<u8>],
    read: impl Fn(&[u8]) -> (Vec<T>, Option<io::ErrorKind>),
    size: impl Fn(&T) -> usize,
) {
    let valid = frames.concat();
    assert_eq!(read(&valid).1, None);
    let prefixes: Vec<_> = (0..=frames.len())
        .map(|count| frames[..count].concat())
        .map(|bytes| (read(&bytes).0, bytes))
        .collect();
    let cases = Cases { count: 600, deep_percent: 50 };
    cases.bytes(&valid, |damaged| {
        let (found, error) = read(damaged);
        let intact = prefixes.iter().rfind(|(_, bytes)| damaged.starts_with(bytes));
        assert!(found.starts_with(&intact.unwrap().0), "{found:?}");
        assert!(found.iter().map(&size).sum::<usize>() <= damaged.len());
        let expected = [io::ErrorKind::InvalidData, io::ErrorKind::UnexpectedEof];
        assert!(error.is_none_or(|kind| expected.contains(&kind)), "{error:?}");
        !found.is_empty()
    });
}

#[test]
fn websocket_damage_does_not_affect_earlier_frames() {
    // The masks are fixed, unlike those of `Client`. The frames are a message, a message in two fragments with a ping
    // between them, messages with a 16-bit and a 64-bit length, and a close frame.
    let frames: [&[u8]; 7] = [
        b"\x82\x83\x01\x02\x03\x04\x01ab",
        b"\x02\x82\0\0\0\0\x04c",
        b"\x89\x81\0\0\0\0p",
        b"\x80\x81\0\0\0\0d",
        b"\x82\xfe\0\x03\0\0\0\0\0ef",
        b"\x82\xff\0\0\0\0\0\0\0\x03\0\0\0\0\0gh",
        b"\x88\x82\0\0\0\0\x03\xe8",
    ];
    assert_damage_is_contained(&frames.map(Vec::from), by_websocket, |(_, data)| data.len());
}

#[test]
fn spdy_damage_does_not_affect_earlier_frames() {
    let control = |kind: u32, id: u32| spdy::data(0x8003_0000 | kind, &id.to_be_bytes());
    let (reset, ping, go_away) = (control(3, 3), control(6, 1), control(7, 0));
    let frames = [
        syn_stream(1, BLOCKS[0]),
        spdy::data(1, b"input"),
        syn_stream(3, BLOCKS[1]),
        ping,
        spdy::data(3, b"more"),
        spdy::fin(1),
        reset,
        go_away,
    ];
    assert_damage_is_contained(&frames, by_spdy, |event| match event {
        Event::Data(_, data) => data.len(),
        Event::Open(..) | Event::Fin(_) | Event::Reset(_) => 0,
    });
}

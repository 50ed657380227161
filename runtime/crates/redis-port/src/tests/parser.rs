//! Tests of the request parser, compared with the parser of the `redis` crate.

use cluster_harness::damage::{damage, intact_length};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::encode_request;
use crate::protocol::error::ErrorReply;
use crate::protocol::parser::{ParseLimits, RequestParser};

const LIMITS: ParseLimits = ParseLimits {
    requests: 3,
    args: 100,
    bytes: 10_000,
    description: "here",
};

type Request = Vec<Vec<u8>>;

/// Parses input that arrives in pieces of these lengths. Returns the requests and the final error,
/// if any.
fn parse_in_chunks(mut bytes: &[u8], sizes: &[usize]) -> (Vec<Request>, Option<ErrorReply>) {
    let (mut requests, mut found) = (RequestParser::default(), Vec::new());
    for size in sizes.iter().cycle() {
        requests
            .read_buffer()
            .extend_from_slice(bytes.split_off(..bytes.len().min(*size)).unwrap());
        if let Err(malformed) = requests.parse(LIMITS) {
            return (found, Some(malformed));
        }
        // One at a time, so that bytes also arrive while requests wait.
        let next = requests
            .front()
            .map(|args| args.iter().map(|arg| arg.to_vec()).collect());
        if next.is_none() && bytes.is_empty() {
            break;
        }
        found.extend(next);
        requests.pop();
    }
    (found, None)
}

fn oracle(mut bytes: &[u8]) -> Vec<Request> {
    let mut parser = redis::Parser::new();
    std::iter::from_fn(|| redis::from_redis_value(parser.parse_value(&mut bytes).ok()?).ok())
        .collect()
}

fn requests() -> impl Strategy<Value = Vec<Request>> {
    vec(
        vec(
            vec(prop_oneof![any::<u8>(), select(b"\r\n*$0")], 0..40),
            1..12,
        ),
        0..12,
    )
}

fn chunk_sizes() -> impl Strategy<Value = Vec<usize>> {
    vec(prop_oneof![1_usize..4, 1_usize..400], 1..6)
}

proptest! {
    #[test]
    fn parsing_matches_the_redis_crate_for_any_chunking(
        requests in requests(), sizes in chunk_sizes(), lost in 0_usize..20,
    ) {
        let mut bytes: Vec<u8> = requests.iter().flat_map(|args| encode_request(args)).collect();
        bytes.truncate(bytes.len().saturating_sub(lost));
        prop_assert_eq!(parse_in_chunks(&bytes, &sizes), (oracle(&bytes), None));
    }

    #[test]
    fn corrupt_input_parses_the_same_for_any_chunking(
        requests in requests(),
        damage in vec((any::<prop::sample::Index>(), prop_oneof![any::<u8>(), select(b"\r\n*$-9\"' ")]), 1..5),
        sizes in chunk_sizes(),
    ) {
        let mut bytes: Vec<u8> = requests.iter().flat_map(|args| encode_request(args)).collect();
        for (at, byte) in damage {
            bytes.insert(at.index(bytes.len() + 1), byte);
        }
        prop_assert_eq!(parse_in_chunks(&bytes, &sizes), parse_in_chunks(&bytes, &[usize::MAX]));
    }

    #[test]
    fn damage_spares_earlier_requests_and_reserves_no_memory(
        requests in requests(), damage in damage(), sizes in chunk_sizes(),
    ) {
        let valid: Vec<u8> = requests.iter().flat_map(|args| encode_request(args)).collect();
        let damaged = damage.apply(&valid);
        let (found, _) = parse_in_chunks(&damaged, &sizes);
        prop_assert!(found.starts_with(&oracle(&valid[..intact_length(&valid, &damaged)])));

        let mut parser = RequestParser::default();
        parser.read_buffer().extend_from_slice(&damaged);
        let _ = parser.parse(ParseLimits { requests: 100, args: 1 << 30, bytes: 1 << 30, ..LIMITS });
        prop_assert!(parser.memory_bytes() <= 4096 + 16 * damaged.len());
    }

    #[test]
    fn a_damaged_inline_command_changes_neither_of_its_neighbours(
        damage in damage(), sizes in chunk_sizes(),
    ) {
        let mut args = damage.apply(br#""a b" 'it\'s' "\x00\n\"" plain"#);
        args.retain(|byte| *byte != b'\n');
        let bytes = [b"FIRST\r\nSET ", &args[..], b"\r\nLAST\r\n"].concat();
        let (found, error) = parse_in_chunks(&bytes, &sizes);
        let names: Vec<_> = found.iter().map(|it| String::from_utf8_lossy(&it[0])).collect();
        let expected = if error.is_some() { "FIRST" } else { "FIRST SET LAST" };
        prop_assert_eq!(names.join(" "), expected);
    }
}

#[test]
fn inline_commands_support_quotes_and_mix_with_array_requests() {
    let bytes = b"SET \"a b\" '\\x' \"\\x00\"\r\n\r\n*0\r\n*-1\r\n*1\r\n$4\r\nPING\r\nECHO  x\n";
    let expected: [&[&[u8]]; 3] = [
        &[b"SET", b"a b", b"\\x", b"\0"],
        &[b"PING"],
        &[b"ECHO", b"x"],
    ];
    let (found, malformed) = parse_in_chunks(bytes, &[1]);
    assert_eq!(found, expected);
    assert_eq!(malformed, None);
}

#[test]
fn a_declared_length_allocates_nothing_before_its_bytes_arrive() {
    let mut requests = RequestParser::default();
    requests
        .read_buffer()
        .extend_from_slice(b"*1000000\r\n$60000000\r\nab");
    assert_eq!(
        requests.parse(ParseLimits {
            args: 1 << 20,
            bytes: 1 << 26,
            ..LIMITS
        }),
        Ok(())
    );
    assert!(requests.read_buffer().capacity() < 10_000);
}

#[test]
fn the_buffer_stays_small_when_bytes_only_arrive_while_requests_wait() {
    let (mut requests, request) = (
        RequestParser::default(),
        encode_request(&[b"PING".to_vec()]),
    );
    requests
        .read_buffer()
        .extend_from_slice(&request.repeat(10));
    for _ in 0..10_000 {
        requests.parse(LIMITS).unwrap();
        requests.read_buffer().extend_from_slice(&request);
        requests.pop();
    }
    assert!(requests.read_buffer().capacity() < 10_000);
}

//! Parsing of complete commands, fragmented commands and invalid input.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::redis::fuzz_tests::array;

fn args_of(input: &[u8]) -> Vec<Vec<u8>> {
    qiang_testkit::keep_for_fuzzer("redis", input);
    let read = read_command(input).unwrap().expect("a whole command");
    assert_eq!(read.bytes, input.len());
    read.args.iter().map(|arg| arg.to_vec()).collect()
}

#[test]
fn an_argument_may_contain_any_bytes() {
    let args = vec![b"ECHO".to_vec(), b"a\r\n$1\r\n\0\xff".to_vec(), Vec::new()];
    assert_eq!(args_of(&array(&args)), args);
}

#[test]
fn inline_commands_are_parsed() {
    assert_eq!(args_of(b"PING\r\n"), [b"PING"]);
    assert_eq!(args_of(b"  ECHO  'a b' \"\"\n"), [&b"ECHO"[..], b"a b", b""]);
    assert!(args_of(b"\r\n").is_empty());
    assert!(args_of(b"*0\r\n").is_empty());
    for unbalanced in ["ECHO 'a", "ECHO \"a\"b", "ECHO \""] {
        let line = format!("{unbalanced}\r\n");
        assert_eq!(read_command(line.as_bytes()), Err(RespError::Quotes), "{line}");
    }
}

#[test]
fn an_invalid_length_fails_without_waiting_for_more_input() {
    let half_a_gigabyte = b"*2\r\n$4\r\nECHO\r\n$536870912\r\n";
    for (wrong, input) in [
        (RespError::TooLong, &half_a_gigabyte[..]),
        (RespError::Length, b"*1\r\n$99999999999999999999\r\n"),
        (RespError::Length, b"*1\r\n$-1\r\n"),
        (RespError::Length, b"*1\r\n$\r\n"),
        (RespError::Length, b"*1\r\n$4\rPING"),
        (RespError::ArgCount, b"*1000000\r\n"),
        (RespError::ArgCount, b"*x\r\n"),
        (RespError::ExpectedBulk, b"*1\r\nPING\r\n"),
        (RespError::MissingTerminator, b"*1\r\n$3\r\nPING\r\n"),
    ] {
        assert_eq!(read_command(input), Err(wrong), "{}", input.escape_ascii());
    }
    let endless = vec![b'a'; COMMAND_BYTES_MAX];
    assert_eq!(read_command(&endless[1..]), Ok(None));
    assert_eq!(read_command(&endless), Err(RespError::TooLong));
}

#[test]
fn http_and_tls_input_is_rejected() {
    for line in [
        "POST / HTTP/1.1\r\n",
        "GET /v1/promotions HTTP/1.1\r\n",
        "Host: 127.0.0.1:6379\r\n",
        "Content-Type:text/plain\r\n",
    ] {
        assert_eq!(read_command(line.as_bytes()), Err(RespError::Http), "{line}");
    }
    assert_eq!(read_command(b"\x16\x03\x01\r\nPING\r\n"), Err(RespError::Tls));
}

/// Random bytes, biased towards those that have a meaning in the protocol.
fn any_bytes(random: &mut SmallRng) -> Vec<u8> {
    let length = random.random_range(0..40);
    let byte = |_| match random.random_range(0..3) {
        0 => random.random(),
        _ => b"*$\r\n0123456789-'\" aP"[random.random_range(0..20)],
    };
    (0..length).map(byte).collect()
}

#[test]
fn fragmentation_does_not_change_a_command() {
    for seed in 0..300 {
        let mut random = SmallRng::seed_from_u64(seed);
        let args: Vec<_> =
            (0..random.random_range(1..20)).map(|_| any_bytes(&mut random)).collect();
        let mut input = array(&args);
        let whole = input.len();
        for cut in 0..whole {
            assert_eq!(read_command(&input[..cut]), Ok(None), "seed {seed}, {cut}");
        }
        assert_eq!(args_of(&input), args, "seed {seed}");
        // Trailing bytes are not consumed.
        input.extend(any_bytes(&mut random));
        let read = read_command(&input).unwrap().expect("a whole command");
        assert_eq!(read.bytes, whole, "seed {seed}");
    }
}

#[test]
fn arbitrary_bytes_give_an_in_bounds_command_or_an_error() {
    for seed in 0..50_000 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut input = array(&[any_bytes(&mut random), any_bytes(&mut random)]);
        for _ in 0..random.random_range(1..4) {
            let at = random.random_range(0..input.len());
            match random.random_range(0..3) {
                0 => input[at] = random.random(),
                1 => drop(input.remove(at)),
                _ => input.splice(at..at, any_bytes(&mut random)).for_each(drop),
            }
        }
        // More input never changes a result: an error stays the same error, and a complete command
        // stays the same command.
        let mut before = Ok(None);
        for cut in 0..=input.len() {
            let read = read_command(&input[..cut]);
            if let Ok(Some(ParsedCommand { bytes, .. })) = &read {
                assert!((1..=cut).contains(bytes), "seed {seed}, {cut}");
            }
            if before != Ok(None) {
                assert_eq!(read, before, "seed {seed}, {cut}");
            }
            before = read;
        }
    }
}

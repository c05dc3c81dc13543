//! The fuzz target `redis`: the framing of commands, and the arguments of the sale commands.

use qiang_engine::promotion::Channel;

use super::commands::{CommandName, name_of};
use super::parser::{COMMAND_BYTES_MAX, read_command};
use super::reply::Protocol;
use super::sale::{SaleCommand, SaleName, parse_as};
use crate::auth::ClientIdentity;

/// Returns how many valid sale commands `input` holds.
pub fn check_redis(mut input: &[u8]) -> usize {
    let mut valid = 0;
    while let Ok(Some(command)) = read_command(input) {
        // The result must not depend on how the input was fragmented.
        for cut in [command.bytes / 2, command.bytes - 1] {
            let cut = cut.min(COMMAND_BYTES_MAX - 1);
            assert_eq!(read_command(&input[..cut]), Ok(None));
        }
        let whole = read_command(&input[..command.bytes]);
        assert_eq!(whole.as_ref().map(Option::as_ref), Ok(Some(&command)));
        // As an array, an inline command may exceed the size limit.
        if let Ok(again) = read_command(&array(&command.args)) {
            assert_eq!(again.expect("it is complete").args, command.args);
        }
        valid += usize::from(is_valid_sale(&command.args));
        input = &input[command.bytes..];
    }
    valid
}

fn is_valid_sale(args: &[&[u8]]) -> bool {
    let is_valid = |name| {
        let (declared, identity) = (Vec::<Channel>::new(), ClientIdentity::Local);
        let parsed = parse_as(&declared, &identity, name, args, Protocol::Resp2);
        !matches!(parsed, SaleCommand::Single(Err(_), _))
    };
    match name_of(args) {
        Some(CommandName::Sale(name)) => is_valid(name),
        // The fuzzer cannot guess a script's hash.
        Some(CommandName::EvalSha) => {
            is_valid(SaleName::GrabScript) | is_valid(SaleName::RollbackScript)
        }
        _ => false,
    }
}

/// Encodes a command as clients do.
pub(super) fn array(args: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args.iter().map(AsRef::as_ref) {
        out.extend(format!("${}\r\n", arg.len()).into_bytes());
        out.extend(arg);
        out.extend(b"\r\n");
    }
    out
}

#[test]
fn each_sale_command_is_read_inline_and_as_an_array() {
    for line in [
        "GRAB o-1 alice 203.0.113.9 app A 1 B 2 KEY card c",
        "GRAB o-1 alice ::1 web A 1 WAIT",
        "GRAB.ORDER o-1 A",
        "GRAB.CONFIRM o-1 A",
        "GRAB.CANCEL o-1 user REFUND MISSING A OF A B",
        "GRAB.TAKE o-1 A 2 REFUND KEY card c",
        "HGETALL C_{A}_S",
        "HMGET C_{A}_S remaining held",
        "EVALSHA sha 4 C_{A}_S C_{A}_P C_{A}_I C_{A}_R o-1 alice 203.0.113.9 1 100000 2 50",
        "EVALSHA sha 4 C_{A}_S C_{A}_P C_{A}_I C_{A}_R o-1 text",
    ] {
        let args: Vec<&str> = line.split(' ').collect();
        for input in [format!("{line}\r\n").into_bytes(), array(&args)] {
            qiang_testkit::keep_for_fuzzer("redis", &input);
            assert_eq!(check_redis(&input), 1, "{line}");
        }
    }
}

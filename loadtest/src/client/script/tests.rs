use super::*;
use crate::client::resp::parts;
use crate::workload::WorkloadKind;

fn resp(script: RedisScript, replicas: Option<u64>) -> ScriptCodec {
    let workload = Arc::new(Workload::new(WorkloadKind::Hot, 1));
    let scripts = LoadedScripts { script, grab: "abc".to_owned(), confirm: String::new() };
    ScriptCodec::new(RunId::now(), workload, &scripts, replicas, 1)
}

#[test]
fn a_call_has_the_keys_and_arguments_of_its_script() {
    let mut out = Vec::new();
    resp(RedisScript::Full, None).encode(&LoadStep::Grab { order: 9 }, &mut out);
    let is_full = parts(&out);
    assert!(out.starts_with(b"*14\r\n"));
    assert_eq!((is_full.len(), &is_full[2][..], &is_full[8][..]), (14, "4", "b9"));
    out.clear();
    resp(RedisScript::Minimal, None).encode(&LoadStep::Grab { order: 9 }, &mut out);
    let minimal = parts(&out);
    assert!(out.starts_with(b"*12\r\n"));
    assert_eq!((minimal.len(), &minimal[5][..]), (12, "p:b9"));
    out.clear();
    resp(RedisScript::Hold, None).encode(&LoadStep::Grab { order: 9 }, &mut out);
    assert_eq!(parts(&out)[8..11], ["b9", "1", "1000"]);
}

#[test]
fn a_replicated_grab_needs_its_replicas() {
    let mut resp = resp(RedisScript::Minimal, Some(2));
    let mut read = |input: &[u8]| {
        let mut responses = Vec::new();
        let end = resp.decode(&LoadStep::Grab { order: 0 }, input, &mut responses);
        (end, responses.first().map(|response| response.code.as_str()))
    };
    assert_eq!(read(b":1\r\n:2\r\n"), (Ok(Some(8)), Some("granted")));
    assert_eq!(read(b":1\r\n:1\r\n"), (Ok(Some(8)), Some("not_replicated")));
    assert_eq!(read(b":-4\r\n:0\r\n"), (Ok(Some(9)), Some("sold_out")));
    assert_eq!(read(b":1\r\n"), (Ok(None), None));
    let error = read(b"-NOSCRIPT no\r\n:0\r\n");
    assert_eq!(error, (Ok(Some(18)), Some("redis_error")));
}

#[test]
fn a_batch_of_reserves_has_no_result_before_its_replicas_have_it() {
    let mut resp = resp(RedisScript::Hold, Some(2));
    let orders = OrderRange { first: 0, count: 2, stride: 1 };
    let (step, mut out) = (LoadStep::Reserve { orders }, Vec::new());
    resp.encode(&step, &mut out);
    assert_eq!(parts(&out)[24..], ["WAIT", "2", "5000"]);
    let mut read = |input: &[u8]| -> Vec<&str> {
        let mut responses = Vec::new();
        resp.decode(&step, input, &mut responses).unwrap();
        responses.iter().map(|one| one.code.as_str()).collect()
    };
    assert!(read(b":1\r\n:1\r\n").is_empty());
    assert_eq!(read(b":1\r\n:-4\r\n:2\r\n"), ["granted", "sold_out"]);
    assert_eq!(read(b":1\r\n:1\r\n:1\r\n"), ["not_replicated"; 2]);
}

const TWO_ORDERS: OrderRange = OrderRange { first: 4, count: 2, stride: 3 };

#[test]
fn a_batch_script_gets_one_call_for_all_orders() {
    let mut resp = resp(RedisScript::HoldBatch, Some(2));
    let (orders, ids) = (TWO_ORDERS, [4, 7].map(|order| resp.run.order(order)));
    let mut call = |step: LoadStep| {
        let mut out = Vec::new();
        resp.encode(&step, &mut out);
        parts(&out)
    };
    let reserve = call(LoadStep::Reserve { orders });
    assert_eq!(reserve[7], "1000");
    assert_eq!(reserve[9..11], ids);
    assert_eq!(reserve[11..], ["b4", "b7", "1", "1", "WAIT", "2", "5000"]);
    let settle = call(LoadStep::Settle { orders, retries: 0 });
    assert_eq!(settle[5..7], ids);
    assert_eq!(settle[7..], ["WAIT", "2", "5000"]);
    assert_eq!(call(LoadStep::Grab { order: 4 })[10..13], ["b4", "1", "WAIT"]);
}

#[test]
fn a_batch_script_replies_for_every_order_or_fails_them_all() {
    let mut resp = resp(RedisScript::HoldBatch, Some(2));
    let mut read = |input: &[u8]| -> Option<Vec<&str>> {
        let (step, mut responses) = (LoadStep::Reserve { orders: TWO_ORDERS }, Vec::new());
        resp.decode(&step, input, &mut responses).ok()?;
        Some(responses.iter().map(|one| one.code.as_str()).collect())
    };
    let whole = b"*2\r\n:1\r\n:-4\r\n:2\r\n";
    assert!((0..whole.len()).all(|end| read(&whole[..end]).unwrap().is_empty()));
    assert_eq!(read(whole).unwrap(), ["granted", "sold_out"]);
    assert_eq!(read(b"*2\r\n:1\r\n:1\r\n:1\r\n").unwrap(), ["not_replicated"; 2]);
    assert_eq!(read(b"-NOSCRIPT no\r\n:2\r\n").unwrap(), ["redis_error"; 2]);
    assert_eq!(read(b"*1\r\n:1\r\n:2\r\n"), None);
}

#[test]
fn a_round_of_grabs_waits_once_for_its_replicas() {
    let mut resp = resp(RedisScript::Minimal, Some(2));
    resp.round = 2;
    let step = LoadStep::Grab { order: 0 };
    let mut waits = || {
        let mut out = Vec::new();
        resp.encode(&step, &mut out);
        parts(&out).contains(&"WAIT".to_owned())
    };
    assert_eq!([waits(), waits(), waits(), waits()], [false, true, false, true]);
    let mut read = |input: &[u8]| {
        let mut responses = Vec::new();
        let end = resp.decode(&step, input, &mut responses);
        (end, responses.first().map(|response| response.code.as_str()))
    };
    assert_eq!(read(b":1\r\n:1\r\n"), (Ok(Some(4)), Some("granted")));
    assert_eq!(read(b":1\r\n"), (Ok(None), None));
    assert_eq!(read(b":1\r\n:1\r\n"), (Ok(Some(8)), Some("not_replicated")));
}

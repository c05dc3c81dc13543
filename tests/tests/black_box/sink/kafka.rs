//! The Kafka sink. Tests that need brokers are in `server/kafka`.

use qiang_tests::{Node, binary, run};
use std::process::Command;

#[test]
fn a_missing_kafka_sink_binary_is_reported() {
    let node = Node::start();
    let mut sink = Command::new(binary());
    sink.args(["sink", "kafka", "changes", "--feed=changes", "--brokers", &node.http_address()]);
    sink.arg("--state").arg(node.scratch("kafka.json"));
    sink.env("QIANG_SERVER", node.http_address());
    sink.env("PATH", node.scratch("no-programs"));
    run(&mut sink).fails_naming(2, &["qiang-sink-kafka", "docs/guides/kafka.md"]);
}

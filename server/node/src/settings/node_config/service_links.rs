//! Recognises the variables that Kubernetes sets in a pod for each Service of its namespace.
//!
//! Their names start with the Service's name. So the Services `qiang` and `qiang-peers` produce
//! variables that start with `QIANG_`, like qiang's settings.
//!
//! Invariant: a misspelt setting, such as `QIANG_HTTP_PORT=7400`, is not mistaken for a Kubernetes
//! variable, so it still causes an error.

use super::SECTIONS;

/// The protocols of a Service's ports.
const PROTOCOLS: [&str; 3] = ["TCP", "UDP", "SCTP"];

/// Whether Kubernetes sets a variable with this name and value for some Service.
pub(super) fn is_service_link(name: &str, value: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    let is_port =
        |port: &str, protocol: &str| port.parse::<u16>().is_ok() && PROTOCOLS.contains(&protocol);

    match words[..] {
        // `QIANG_SECTION__KEY` is meant as a setting, whatever its key is.
        [_, section, "", ..] if is_section(section) => false,
        [.., "SERVICE", "HOST"] => true,
        [.., "PORT", port, protocol] | [.., "PORT", port, protocol, "PROTO" | "PORT" | "ADDR"]
            if is_port(port, protocol) =>
        {
            true
        }
        // The name of a port may follow.
        _ if words.windows(2).any(|pair| pair == ["SERVICE", "PORT"]) => true,
        // Kubernetes sets a URL here, while a person would set a number.
        [.., "PORT"] => value
            .split_once("://")
            .is_some_and(|(scheme, _)| PROTOCOLS.contains(&scheme.to_ascii_uppercase().as_str())),
        _ => false,
    }
}

fn is_section(word: &str) -> bool {
    SECTIONS.iter().any(|(section, _)| section.eq_ignore_ascii_case(word))
}

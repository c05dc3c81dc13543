//! The code that shops copy: the example shops and the code in the guides.

mod example;
mod guides;
mod java;
mod minimal;
mod php;
mod ports;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The first start installs the client library.
const STARTS_WITHIN: Duration = Duration::from_mins(10);
const WITHIN: Duration = Duration::from_mins(1);

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{ROOT}/{path}")).expect("a file")
}

/// The contents of a page's code blocks in one language.
fn blocks(page: &str, language: &str) -> Vec<String> {
    let (text, fence) = (read(page), format!("```{language}\n"));
    let blocks = text.split(&fence).skip(1);
    let blocks = blocks.filter_map(|rest| rest.split("```").next());
    blocks.map(str::to_owned).collect()
}

/// Runs a script with the Python client. A relative path starts at the repository's root.
fn python(script: impl AsRef<Path>) -> Command {
    let mut command = Command::new(format!("{ROOT}/examples/python"));
    command.arg("shop").arg(Path::new(ROOT).join(script));
    command
}

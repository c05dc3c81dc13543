//! The instructions that a demo prints: addresses, files, and commands that can be pasted into a
//! shell.

use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use qiang_consumers::program::terminal::shell_quoted;

use super::home::DemoDir;
use super::process::{NodeProcess, NodeSpec};
use super::traffic::PROMOTION;

/// The arguments of the first grab. It sends the same fields as the checkout guide.
const FIRST_GRAB: &str = "--order o-1 --pin alice --ip 203.0.113.9 --replace --revision 1 \
    --sku phone:phone-256 --total phone:449900:CNY phone:1";

/// The shell that the demo was started from.
pub(super) struct Shell {
    /// The command that runs this binary in that shell.
    program: String,
    /// The node that commands use without `--server`.
    default_server: String,
}

impl Shell {
    pub(super) fn here() -> Self {
        Shell {
            program: program(),
            default_server: std::env::var("QIANG_SERVER")
                .unwrap_or_else(|_| "127.0.0.1:7400".to_owned()),
        }
    }

    /// The `--server` flag for `server`; empty if it is the default.
    fn at(&self, server: &NodeSpec) -> String {
        let server = server.http.to_string();
        if server == self.default_server { String::new() } else { format!(" --server {server}") }
    }

    /// A first grab on `node`, in each of its protocols.
    fn first_grabs(&self, node: &NodeSpec) -> Vec<String> {
        let program = &self.program;
        let at = self.at(node);
        let http = format!("{program} grab{at} {FIRST_GRAB}");
        let redis = node.redis.map(|redis| {
            let port = redis.port();
            format!("redis-cli -p {port} GRAB o-7 grace 203.0.113.11 app open 1")
        });
        std::iter::once(http).chain(redis).collect()
    }

    fn restart(&self, node: &NodeSpec) -> String {
        let arguments: Vec<String> =
            node.arguments().iter().map(|word| shell_quoted(word)).collect();
        format!("{} {}", self.program, arguments.join(" "))
    }
}

/// The text printed when the demo is ready.
pub(super) fn render(
    nodes: &[NodeProcess],
    home: &DemoDir,
    has_traffic: bool,
    shell: &Shell,
) -> String {
    let first = &nodes[0].spec;
    let mut lines = vec![if has_traffic {
        format!(
            "Web console, with simulated buyers: http://{}/console#promotion?id={PROMOTION}",
            first.http
        )
    } else {
        format!("Web console: http://{}", first.http)
    }];

    for node in nodes {
        let spec = &node.spec;
        lines.push(format!(
            "node {}   http://{}   pid {}   dc {}   log {}",
            spec.id,
            spec.http,
            node.pid(),
            spec.dc,
            spec.log.display()
        ));
    }

    lines.push(if home.is_temporary() {
        format!("data in {}, removed at the end (--data-dir keeps it)", home.path().display())
    } else {
        format!("data in {}", home.path().display())
    });

    lines.push("Try a grab in another terminal, or follow docs/getting-started.md:".to_owned());
    let grabs = shell.first_grabs(first);
    lines.extend(grabs.iter().map(|command| format!("  {command}")));
    lines.push("Ctrl-C stops the demo.".to_owned());
    lines.join("\n")
}

/// The notice printed when a node exits while others keep running.
pub(super) fn exit_notice(node: &NodeProcess, status: ExitStatus, shell: &Shell) -> String {
    format!(
        "node {} (pid {}) ended ({status}); the other nodes keep running. To start it again, in another terminal:\n  {}",
        node.spec.id,
        node.pid(),
        shell.restart(&node.spec)
    )
}

/// The command that runs this binary: `qiang` if `PATH` resolves to it, otherwise its path.
fn program() -> String {
    let Ok(executable) = std::env::current_exe() else {
        return "qiang".to_owned();
    };

    let path = std::env::var_os("PATH").unwrap_or_default();
    let found =
        std::env::split_paths(&path).map(|folder| folder.join("qiang")).find(|file| file.is_file());
    let is_same =
        |file: &Path| std::fs::canonicalize(file).ok() == std::fs::canonicalize(&executable).ok();
    if found.is_some_and(|file| is_same(&file)) {
        return "qiang".to_owned();
    }

    let here = std::env::current_dir().ok();
    let relative: Option<PathBuf> =
        here.and_then(|here| executable.strip_prefix(here).ok().map(Path::to_owned));
    match relative {
        Some(relative) => shell_quoted(&format!("./{}", relative.display())),
        None => shell_quoted(&executable.display().to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::demo::layout::Layout;
    use std::path::Path;

    fn specs(nodes: u16, base_port: u16) -> Vec<NodeSpec> {
        let layout = Layout { nodes, has_three_zones: false };
        let home = DemoDir::open(None, layout, base_port).expect("a temporary directory");
        (1..=nodes)
            .map(|number| NodeSpec {
                data_dir: Path::new("/data of mine").join(format!("node-{number}")),
                ..NodeSpec::of(number, layout, base_port, &home)
            })
            .collect()
    }

    fn shell(program: &str) -> Shell {
        Shell { program: program.to_owned(), default_server: "127.0.0.1:7400".to_owned() }
    }

    #[test]
    fn commands_name_the_server_unless_it_is_the_default() {
        let first = |port, program| shell(program).first_grabs(&specs(1, port)[0]);
        assert_eq!(first(7400, "qiang"), [format!("qiang grab {FIRST_GRAB}")]);
        let named = format!("./qiang grab --server 127.0.0.1:8400 {FIRST_GRAB}");
        assert_eq!(first(8400, "./qiang"), [named]);
    }

    #[test]
    fn the_command_that_restarts_a_node_can_be_typed_as_printed() {
        assert_eq!(
            shell("qiang").restart(&specs(4, 7400)[0]),
            "qiang serve --node-id 1 --dc a --data-dir '/data of mine/node-1' --listen 127.0.0.1:7400 \
             --peer-listen 127.0.0.1:7500 --demo"
        );
    }
}

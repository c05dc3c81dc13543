//! `qiang token`: generates a named token, or shows what a token may do.
//!
//! Invariant: a new token is printed once and stored nowhere. Its line for the tokens file contains
//! only a hash of it.

use std::fs::OpenOptions;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use qiang_consumers::program::Failure;
use qiang_consumers::program::terminal::print_stderr;
use qiang_node::auth::{Role, Roles, check_token_name, generate_token};
use serde_json::json;

use super::Session;
use crate::cli::output::Output;
use crate::init::INSTALL;

#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  qiang token new shop --role checkout")]
pub(crate) enum TokenCommand {
    /// Generate a token, and print it and its line for the file of http.tokens
    #[command(after_help = "Example:\n  qiang token new shop --role checkout\n  \
        qiang token new alice --role support,merchandiser --append-to cluster/tokens > alice.token\n\n\
        The token works once its line is in the file of every node, and the nodes are reloaded.")]
    New(NewTokenArgs),
    /// Show the name, the roles and the permissions of the token in --token
    #[command(after_help = "Example:\n  qiang token show --token @alice.token")]
    Show,
}

#[derive(Debug, Args)]
pub(crate) struct NewTokenArgs {
    /// The service or person that uses the token; the access log shows this name
    #[arg(value_name = "NAME", value_parser = parse_name)]
    name: String,
    /// monitor, checkout, support, merchandiser, events, feed or admin; separate several with
    /// commas
    #[arg(long, value_name = "ROLE", required = true, value_delimiter = ',')]
    role: Vec<Role>,
    /// Append the line to this file, and print only the token
    #[arg(long, value_name = "FILE")]
    append_to: Option<PathBuf>,
}

fn parse_name(name: &str) -> Result<String, String> {
    check_token_name(name).map(|()| name.to_owned())
}

/// Generates a token. It needs no node.
pub(crate) fn new(args: &NewTokenArgs, out: &mut Output) -> Result<(), Failure> {
    let roles: Roles = args.role.iter().copied().collect();
    let (token, line) = generate_token(&args.name, roles)
        .map_err(|_| Failure::Server("the system provides no random numbers".to_owned()))?;

    if let Some(path) = &args.append_to {
        append(path, &line).map_err(|error| {
            Failure::Usage(format!("cannot append to {}: {error}", path.display()))
        })?;
    }

    if out.is_json() {
        let new = json!({"name": args.name, "roles": roles.names(), "token": token, "line": line});
        return out.json(&new.to_string());
    }

    out.text(&token)?;
    if let Some(path) = &args.append_to {
        print_stderr(how_to_install(path));
    } else {
        out.text(&line)?;
        print_stderr(
            "Give the first line, the token, to the client. Add the second line to the file of \
             http.tokens on every node, and reload the nodes.",
        );
    }
    Ok(())
}

/// In the directory of `qiang init`, a script installs the token file.
fn how_to_install(tokens: &Path) -> String {
    let script = tokens.with_file_name(INSTALL);
    if script.exists() {
        format!("Run `{}`.", script.display())
    } else {
        "Copy the file to every node, and reload the nodes.".to_owned()
    }
}

fn append(path: &Path, line: &str) -> io::Result<()> {
    let mut file =
        OpenOptions::new().read(true).append(true).create(true).mode(0o640).open(path)?;

    // Read the file as UTF-8. This fails for a UTF-16 file, which appending would damage.
    let mut content = String::new();
    file.read_to_string(&mut content)?;

    let is_at_line_start = content.is_empty() || content.ends_with('\n');
    let line_break = if is_at_line_start { "" } else { "\n" };
    file.write_all(format!("{line_break}{line}\n").as_bytes())?;
    file.sync_all()
}

/// Asks the node about the client's token.
pub(crate) async fn show(session: &mut Session) -> Result<(), Failure> {
    let Session { client, out, .. } = session;
    let token = client.get("/v1/token").await?.json()?;
    if out.is_json() {
        return out.json(&token.to_string());
    }
    out.members(&token, &["name", "roles", "permissions"])
}

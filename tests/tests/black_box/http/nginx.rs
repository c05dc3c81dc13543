//! The nginx configuration and the node settings of the guide to caching product pages work as
//! printed.

use qiang_tests::{Client, Node, Response, free_port, skip_missing, wait_until};
use serde_json::json;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;
use tempfile::TempDir;

const GUIDE: &str = include_str!("../../../../docs/guides/cdn.md");
const ADMIN: &str = "admin-0123456789abcdef0123456789abcdef";
const PAGE: &str = "/v1/availability/list?sku_id=tea";

/// Debian's path, which is not in the `PATH` of ordinary users.
const NGINX: &str = "/usr/sbin/nginx";

/// Long enough for a busy machine.
const WITHIN: Duration = Duration::from_secs(30);

fn block(language: &str) -> &'static str {
    let start = GUIDE.split_once(&format!("```{language}\n"));
    let (_, rest) = start.expect("the guide has the block");
    rest.split_once("```").expect("the end of the block").0
}

/// A single nginx process in front of a node. It is killed on drop.
struct Nginx {
    child: Child,
    folder: TempDir,
    client: Client,
}

impl Nginx {
    fn start(node: &Node) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let address = format!("127.0.0.1:{}", free_port());
        let mut guide = block("nginx").to_owned();
        for (printed, own) in [
            ("/var/cache/nginx/qiang", "cache".to_owned()),
            ("10.0.0.1:7400", node.http_address()),
            ("10.0.0.2:7400", node.http_address()),
            ("listen 80", format!("listen {address}")),
        ] {
            assert!(guide.contains(printed), "the guide lacks {printed}");
            guide = guide.replace(printed, &own);
        }
        let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let paths = kinds
            .map(|kind| format!("{kind}_temp_path {kind};"))
            .concat();
        let process = "daemon off; master_process off; pid pid; error_log stderr; events {}";
        let config = format!("{process} http {{ access_log off; root .; {paths}\n{guide} }}");
        fs::write(folder.path().join("nginx.conf"), config).expect("a file");
        let child = Command::new(NGINX)
            .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
            .arg(folder.path())
            .stderr(File::create(folder.path().join("log")).expect("a file"))
            .spawn()
            .expect("nginx starts");
        let client = Client::new(&address).with_token(ADMIN);
        Nginx {
            child,
            folder,
            client,
        }
    }

    /// Requests `path` until nginx reports this cache status.
    #[track_caller]
    fn wait_for(&self, path: &str, cache_status: &str) -> Response {
        wait_until(WITHIN, cache_status, || match self.client.try_get(path) {
            Ok(response) if response.header("x-cache") == Some(cache_status) => Ok(response),
            other => {
                let log = fs::read_to_string(self.folder.path().join("log"));
                Err(format!("{other:?}\n{log:?}"))
            }
        })
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn nginx_caches_the_public_view_and_serves_it_while_the_nodes_are_down() {
    if !Path::new(NGINX).exists() {
        return skip_missing("nginx-light");
    }
    let settings = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&settings, block("toml")).expect("a file");
    let flags = ["--config", settings.path().to_str().expect("UTF-8")];
    let builder = Node::builder().flags(&flags);
    let mut node = builder.env("QIANG_HTTP__ADMIN_TOKENS", ADMIN).start();
    let admin = node.with_token(ADMIN);
    let sale = admin.promotion("A").with("sku_ids", json!(["tea"]));
    sale.quantity(4321).create();

    // The client has a token, which nginx must not pass on.
    let nginx = Nginx::start(&node);
    let cached = nginx.wait_for(PAGE, "HIT").expect(200);
    assert_eq!(cached["promotions"][0]["remaining"], 100);
    let unknown = nginx.wait_for("/v1/availability?promotion_id=B", "HIT");
    unknown.refused(404, "promotion_not_found");

    node.kill();
    let stale = nginx.wait_for(PAGE, "STALE").expect(200);
    assert_eq!(stale["promotions"][0]["promotion_id"], "A");
}

//! qiang as `qiang init` sets it up, with TLS and tokens, and a client that follows
//! `docs/guides/retries.md`.
//!
//! Invariant: only the paths in the settings differ from those that `init` wrote.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use qiang_tests::Host;
use serde_json::{Value, json};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::https::Https;
use super::{Client, Response, System, output_of, quoted, require};
use crate::history::{Action, Order, Outcome};
use crate::machines::{Machines, Role};

const PORT: u16 = 7400;

/// Longer than any round, because the Lua scripts expire no orders.
const PAYMENT_TIMEOUT_MS: u64 = 24 * 60 * 60 * 1000;

#[derive(Clone)]
pub struct Qiang {
    hosts: Vec<Host>,
    tls: Arc<ClientConfig>,
    admin_token: String,
    shop_token: String,
    settings: String,
}

impl Qiang {
    pub fn set_up(binary: &Path, machines: &mut Machines) -> Result<Self, String> {
        let version = output_of(Command::new(binary).arg("--version"))?;
        let hosts = machines.hosts.clone();
        let cluster = machines.folder.join("cluster");
        let nodes = machines.zones.iter().zip(&hosts);
        let nodes = nodes.map(|(zone, host)| format!("--node={zone}={}", host.address()));
        let mut flags: Vec<String> = nodes.collect();
        flags.push(format!("--archiver={}", hosts[1].address()));
        output_of(Command::new(binary).arg("init").arg(&cluster).args(&flags))?;

        let read = |name: &str| fs::read_to_string(cluster.join(name)).expect("a file of `init`");
        let settings_of = |host: &Host| read(&format!("{}/node.toml", host.address()));
        let settings = format!(
            "{version}\n\n\
             The nodes run with the settings of this command, with other paths:\n\n    \
             qiang init cluster {}\n\nThe archiver does not run. The first node has:\n\n{}\n\n\
             A client uses the node on its own host, and the next node after an error.",
            flags.join(" "),
            quoted(&settings_of(&hosts[0]))
        );
        for (number, host) in hosts.iter().enumerate() {
            let home = cluster.join(host.address().to_string());
            let moved = settings_of(host)
                .replace("/etc/qiang", &home.to_string_lossy())
                .replace("/var/lib/qiang", &home.join("data").to_string_lossy());
            fs::write(home.join("node.toml"), moved).expect("the folder is writable");
            let mut command = host.command(binary);
            command.args(["serve", "--config"]);
            command.arg(home.join("node.toml")).env("NO_COLOR", "1");
            machines.add(number, Role::Server, command);
        }

        let authority = CertificateDer::from_pem_slice(read("authority.pem").as_bytes());
        let mut roots = RootCertStore::empty();
        let added = roots.add(authority.expect("the CA's certificate"));
        added.expect("a valid certificate");
        #[expect(deprecated, reason = "it selects the only provider that is compiled")]
        let tls = ClientConfig::builder().with_root_certificates(roots);
        Ok(Self {
            hosts,
            tls: Arc::new(tls.with_no_client_auth()),
            admin_token: read("admin.token").trim().to_owned(),
            shop_token: read("shop.token").trim().to_owned(),
            settings,
        })
    }

    fn connect(&self, from: usize, node: usize) -> io::Result<Https> {
        let node = SocketAddr::from((self.hosts[node].address(), PORT));
        Https::connect(&self.hosts[from], node, &self.tls)
    }

    fn get(&self, host: usize, path: &str) -> io::Result<Value> {
        let mut connection = self.connect(host, host)?;
        let (status, body) = connection.request(&self.admin_token, path, None)?;
        require(status == 200, &body)?;
        Ok(body)
    }
}

impl System for Qiang {
    fn settings(&self) -> String {
        self.settings.clone()
    }

    fn check_health(&self) -> io::Result<()> {
        let status = self.get(0, "/v1/cluster")?;
        let nodes = status["nodes"].as_array().into_iter().flatten();
        let ready = nodes.filter(|node| node["state"] == "ready" && node["voter"] == true);
        require(ready.count() == self.hosts.len(), &status["nodes"])?;
        let log = &status["shards"][0];
        let is_settled = log["leader"] == log["planned_leader"] && log["changing"] == false;
        require(is_settled && log["deciding"] == true, log)
    }

    fn leader(&self, host: usize) -> io::Result<usize> {
        let status = self.get(host, "/v1/cluster?local=true")?;
        // `init` numbers the nodes from 1, in the order of its flags.
        let id = status["shards"][0]["leader"].as_u64();
        let id = id.ok_or_else(|| io::Error::other("no leader is known"))?;
        Ok(id as usize - 1)
    }

    fn client(&self, host: usize) -> Box<dyn Client> {
        Box::new(QiangClient { cluster: self.clone(), host, node: host, connection: None })
    }
}

struct QiangClient {
    cluster: Qiang,
    host: usize,
    node: usize,
    connection: Option<Https>,
}

impl QiangClient {
    /// Returns the status and the body of a definite response.
    fn request(
        &mut self,
        token: &str,
        path: &str,
        body: Option<&Value>,
    ) -> io::Result<(u16, Value)> {
        let node = self.node;
        // The next attempt goes to another node, unless this one succeeds.
        self.node = (node + 1) % self.cluster.hosts.len();
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.cluster.connect(self.host, node)?,
        };
        let (status, body) = connection.request(token, path, body)?;
        require(!matches!(status, 408 | 429 | 503 | 504), &body)?;
        (self.node, self.connection) = (node, Some(connection));
        Ok((status, body))
    }
}

impl Client for QiangClient {
    fn create_promotion(&mut self, promotion: &str, stock: u64) -> io::Result<()> {
        let body = json!({
            "promotion_id": promotion, "quantity": stock, "payment_timeout_ms": PAYMENT_TIMEOUT_MS
        });
        let token = self.cluster.admin_token.clone();
        let (status, body) = self.request(&token, "/v1/promotions", Some(&body))?;
        assert!(matches!(status, 200 | 201), "unexpected response: {body}");
        Ok(())
    }

    fn send(&mut self, promotion: &str, order: &Order, action: Action) -> io::Result<Response> {
        let id = &order.id;
        let items = json!([{"promotion_id": promotion, "quantity": order.quantity}]);
        let (path, body) = match action {
            Action::Reserve => {
                let cart = json!({
                    "order_id": id, "pin": id, "ip": "203.0.113.9", "channel": "web",
                    "replace": true, "revision": 1, "items": items
                });
                ("/v1/grabs".to_owned(), Some(cart))
            }
            Action::Settle => (format!("/v1/orders/{id}/settle"), Some(json!({"items": items}))),
            Action::Cancel => (format!("/v1/orders/{id}/cancel"), Some(json!({"reason": "user"}))),
            Action::Read => (format!("/v1/orders/{id}"), None),
        };
        let token = self.cluster.shop_token.clone();
        let (status, body) = self.request(&token, &path, body.as_ref())?;
        let (outcome, remaining) = match (action, status, body["code"].as_str()) {
            (Action::Reserve, 200, _) if body["replayed"] == true => (Outcome::Held, None),
            (Action::Reserve, 200, _) => (Outcome::Held, body["items"][0]["remaining"].as_u64()),
            (Action::Reserve, 409, Some("sold_out")) => {
                (Outcome::SoldOut, body["remaining"].as_u64())
            }
            (Action::Settle, 200, _) => (state_of(&body["order"], order), None),
            (Action::Cancel | Action::Read, 200, _) => (state_of(&body, order), None),
            (_, 404, Some("order_not_found")) => (Outcome::Missing, None),
            _ => panic!("unexpected response to {action:?} of {id}: {body}"),
        };
        Ok(Response { outcome, remaining })
    }

    fn remaining(&mut self, promotion: &str) -> io::Result<i64> {
        let token = self.cluster.admin_token.clone();
        let (_, body) = self.request(&token, &format!("/v1/promotions/{promotion}"), None)?;
        let remaining = body["remaining"].as_i64();
        Ok(remaining.unwrap_or_else(|| panic!("unexpected response: {body}")))
    }
}

fn state_of(shown: &Value, order: &Order) -> Outcome {
    let has_its_units = shown["items"][0]["quantity"] == order.quantity;
    match shown["state"].as_str() {
        Some("held") if has_its_units => Outcome::Held,
        Some("confirmed") if has_its_units => Outcome::Paid,
        Some("returned") => Outcome::Cancelled,
        _ => panic!("unexpected state of {order:?}: {shown}"),
    }
}

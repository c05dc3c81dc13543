//! The public interface: HTTP/1.1 in, commands to the [service](crate::service) and back.
//!
//! `listener` takes a request from its connection to its answer, and `router` calls the route that
//! it is for. Single grabs take a shorter way, through the front, which asks these same rooms. They
//! follow in the order in which they use each other:
//!
//! - `routes`: one file for each family of routes.
//! - `access`: who may ask for what.
//! - `request`: what a request says, read strictly and bounded.
//! - `connection`: the threads that serve connections, TLS, and who has been silent for too long.
//! - `reply`: answers, problems, and the shapes of what is shown.
//!
//! Invariant: every request is answered with one of the contract's statuses, whatever was sent, and
//! costs the node no more than its bounds.

mod access;
mod connection;
mod listener;
mod reply;
mod request;
mod router;
mod routes;

pub(crate) use access::caller::{Caller, SEC_FETCH_SITE};
pub use access::door::{Door, DoorError};
pub(crate) use access::host;
pub(crate) use connection::client::Client;
pub(crate) use connection::idle::{Ended, UnderWay};
pub(crate) use connection::tls;
pub use connection::workers::Workers;
pub(crate) use listener::{Callers, accept, bind_to_thread, serve, serve_by_hyper};
pub(crate) use reply::flow_lines::write_flow;
pub(crate) use reply::order_view::{OrderShape, granted_body};
pub(crate) use reply::problem::Problem;
pub(crate) use reply::promotion_view::PromotionShape;
pub(crate) use reply::response::{HISTORY, Outcome};
pub(crate) use request::grab_body::{Words as GrabWords, id_of_word, parse_grab, parse_words};
pub(crate) use request::promotion_body::read_offer;
pub(crate) use request::route::Route;
pub use routes::Settings;
pub(crate) use routes::import::{BYTES_MAX as IMPORT_BYTES_MAX, LINES_MAX as IMPORT_LINES_MAX};
pub(crate) use routes::{Http, Phase, grabs, orders, past};

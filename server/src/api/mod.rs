//! What the HTTP and Redis protocols share: the server context, connection tracking, request
//! parsing, JSON views, [`Problem`], authorization and admission control.

pub(crate) mod connection;
pub(crate) mod news;
pub(crate) mod reply;
pub(crate) mod request;

pub use connection::workers::Workers;
pub(crate) use reply::problem::Problem;
pub(crate) use request::route::Route;

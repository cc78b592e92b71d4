//! Setting declarations, in one file per configuration block (`spec/agent-config.md` 3).

mod acl;
mod addresses;
mod audit;
mod auto_config;
mod cluster;
mod deprecated;
mod dns_config;
mod http_config;
mod limits;
mod log;
mod telemetry;
mod tls;
mod ui_config;
mod unused;

pub use acl::*;
pub use addresses::*;
pub use audit::*;
pub use auto_config::*;
pub use cluster::*;
pub(crate) use deprecated::DEPRECATED;
pub use dns_config::*;
pub use http_config::*;
pub use limits::*;
pub use log::*;
pub use telemetry::*;
pub(crate) use tls::TLS;
pub use tribune_tls::{TlsConfig, TlsProtocol};
pub use ui_config::*;
pub(crate) use unused::UNUSED;

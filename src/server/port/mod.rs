//! The layer between the RPC port and the endpoints: method dispatch, encoding, rate limits and
//! audit logging.

pub mod audit;
pub mod limits;
pub mod wire;

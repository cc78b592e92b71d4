//! RPC handlers, with one module for each group of methods in [`tribune_rpc::method`].

pub mod catalog;
pub mod coordinate;
mod event;
mod federation;
pub mod health;
mod internal;
mod keyring;
pub mod kvs;
pub mod near;
mod operator;
pub mod overview;
pub mod owners;
mod query;
mod session;
mod snapshot;
mod status;
mod txn;
mod virtual_ips;

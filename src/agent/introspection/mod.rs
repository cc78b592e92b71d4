//! Reports about the agent, its configuration and its host.

pub(crate) mod debug_config;
pub(crate) mod host;
pub(crate) mod info;

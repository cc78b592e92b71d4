//! The tower layers around the handlers. `api` defines their order.

pub(crate) mod audit;
pub(crate) mod csrf;
pub(crate) mod layers;
pub(crate) mod response_budget;
pub(crate) mod upload;

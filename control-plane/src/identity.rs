//! Certificates, tokens, authentication, authorization and the audit log.

pub(crate) mod audit;
pub mod auth;
pub(crate) mod authn;
pub(crate) mod ca_rotation;
pub(crate) mod credentials;
pub(crate) mod instance;
pub mod join;
pub mod pki;
pub mod token;

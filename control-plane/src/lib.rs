//! The server: HTTPS API, leader loops and identity, around a `skiff_store::Store`.
//!
//! | module | what |
//! |---|---|
//! | [`server`] | builds all parts, connects them, takes them down in order |
//! | [`http`], [`listener`] | the Kubernetes API on one TLS port |
//! | `bodies` | takes in the bodies of requests, within bounds |
//! | [`peers`], [`forward`] | the way between servers; writes on servers that do not lead |
//! | `webhooks` | calls to admission webhooks |
//! | [`loops`] | the leader's controllers and scheduler |
//! | [`nodes`] | the agents' reverse connections and heartbeats |
//! | [`auth`], [`pki`], [`token`], [`join`], `credentials` | who may do what, certificates, joining, being locked out |
//! | `authn` | who sends a request: users, ServiceAccounts, OIDC, impersonation |
//! | `audit` | who has changed what, and who was refused |
//! | `succession` | one CA takes the place of another |
//! | [`members`], [`cluster`], [`joining`] | the servers of a cluster: coming, going, having a vote |
//! | [`network`] | what nodes need to know of the network beside the objects |
//! | `images` | which images workloads need, and images on their way to nodes |
//! | `volumes` | the data of volumes: copied, measured, removed |
//! | `s3`, `progress` | the S3 client; the progress of long transfers |
//! | [`backup`], [`recovery`] | the way back after a disaster |
//! | [`bootstrap`], `instance` | what a new cluster starts with, and what it is called on its nodes |

mod acme;
pub(crate) mod ask;
mod audit;
pub mod auth;
mod authn;
pub mod backup;
pub(crate) mod bodies;
pub mod bootstrap;
pub mod cluster;
pub(crate) mod credentials;
pub mod forward;
pub(crate) mod handler;
pub mod http;
mod https;
pub(crate) mod images;
pub(crate) mod instance;
pub mod join;
pub mod joining;
pub mod listener;
pub mod loops;
pub mod members;
pub mod network;
pub mod nodes;
pub mod peers;
pub mod pki;
mod progress;
pub mod recovery;
mod s3;
pub mod server;
mod streams;
pub(crate) mod succession;
pub mod token;
pub(crate) mod upkeep;
mod volumes;
mod webhooks;

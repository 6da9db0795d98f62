//! The server: HTTPS API, leader loops and identity, built around a `skiff_store::Store`.
//!
//! | module | purpose |
//! |---|---|
//! | [`server`] | startup, wiring and orderly shutdown |
//! | [`http`], [`listener`] | the Kubernetes API on one TLS port |
//! | `bodies` | reading request bodies within size and memory limits |
//! | [`peers`], [`forward`] | server-to-server transport; forwarding writes to the leader |
//! | `webhooks` | calls to admission webhooks |
//! | [`loops`] | the leader's controllers and scheduler |
//! | [`nodes`] | the agents' reverse connections and heartbeats |
//! | [`auth`], [`pki`], [`token`], [`join`], `credentials` | authorization, certificates, joining of agents, revocation |
//! | `authn` | authentication: users, ServiceAccounts, OIDC, impersonation |
//! | `audit` | the audit log of changes and denials |
//! | `succession` | CA rotation |
//! | [`members`], [`cluster`], [`joining`] | cluster membership: adding, promoting and removing servers |
//! | [`network`] | network state for nodes that is not stored in objects |
//! | `images` | which images are needed; loading images onto nodes |
//! | `volumes` | copying, measuring and removing volume data |
//! | `s3`, `progress` | the S3 client; progress of long transfers |
//! | [`backup`], [`recovery`] | backups and disaster recovery |
//! | [`bootstrap`], `instance` | a new cluster's initial objects and instance name |

pub mod api;
pub mod backup;
pub mod cluster;
mod http;
pub mod identity;
pub mod leader;
pub mod nodes;
pub mod server;

//! The end-to-end test harness, with real processes, real Docker and real clients. Everything that a test starts has a
//! unique prefix and is removed when the test ends, whether it passes or fails.

pub mod api;
pub mod backend;
pub mod browser;
pub mod bucket;
pub mod capture;
mod claim;
pub mod clients;
pub mod cluster;
pub mod disk;
pub mod docker;
pub mod dockerd;
pub mod forward_proxy;
pub mod given;
pub mod hosts;
pub mod installed;
pub mod kube_apiserver;
pub mod kubectl;
pub mod machines;
pub mod netns;
pub mod pebble;
pub mod postgres;
pub mod process;
pub mod receiver;
pub mod registry;
pub mod rsyslog;
pub mod skiff;
pub mod slowdisk;
pub mod steady;
pub mod storage_hosts;
pub mod traffic;
pub mod ufw;
pub mod upstream;
pub mod wait;
pub mod wireguard;
pub mod world;
pub mod writers;

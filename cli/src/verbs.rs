//! The commands that work on objects, one module each.

pub(crate) mod annotate;
pub(crate) mod apply;
pub(crate) mod autoscale;
pub(crate) mod create;
pub(crate) mod delete;
pub(crate) mod describe;
pub(crate) mod drain;
pub(crate) mod edit;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod expose;
pub(crate) mod get;
pub(crate) mod history;
pub(crate) mod logs;
pub(crate) mod patch;
pub(crate) mod plan;
pub(crate) mod rollout;
pub(crate) mod scale;
pub(crate) mod session;
pub(crate) mod set_image;
pub(crate) mod top;
pub(crate) mod ui;
pub(crate) mod undo;
pub(crate) mod version;
pub(crate) mod wait;
pub(crate) mod why;

//! ServiceCIDRs and IPAddresses: table columns. The API server derives their objects, and never stores one.

use skiff_api::json::text;
use skiff_objects::ServiceCIDR;

use super::column::{AGE, Column, NAME};
use super::{PLAIN, Rules};

pub(super) static RULES: Rules = Rules { columns: &[NAME, RANGES, AGE], ..PLAIN };

pub(super) static ADDRESS_RULES: Rules = Rules { columns: &[NAME, PARENT], ..PLAIN };

const RANGES: Column = Column::text("CIDRs", |object, _| {
    let ranges: Vec<&str> = ServiceCIDR::of(object).spec().cidrs().iter().collect();
    ranges.join(",").into()
});

const PARENT: Column = Column::text("ParentRef", |object, _| {
    let parts = ["resource", "namespace", "name"];
    parts.map(|part| text(object, &format!("/spec/parentRef/{part}"))).join("/").into()
});

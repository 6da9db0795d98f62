//! ServiceAccounts: table columns.

use skiff_objects::ServiceAccount;

use super::column::{AGE, Column, NAME};
use super::{PLAIN, Rules};

pub(super) static RULES: Rules = Rules {
    columns: &[
        NAME,
        Column::text("Secrets", |account, _| ServiceAccount::of(account).secrets().len().into()),
        AGE,
    ],
    ..PLAIN
};

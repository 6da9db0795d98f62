//! What a user does on a stock Debian: README's demo and tests, and an installation from the package that then meets the
//! daily life of such a machine.

mod checkout;
mod debian_12;
mod debian_13;
mod package;
pub(super) mod site;

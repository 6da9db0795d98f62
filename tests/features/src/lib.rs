//! Has no code, and depends on all that the shared build does. Cargo unifies features only among the selected packages, so
//! `cargo xtask test -p PACKAGE` also selects this one, and then has the same ones. `tidy` checks that it is complete.

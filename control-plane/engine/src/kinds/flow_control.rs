//! The kinds of API Priority and Fairness. They are served because extension API servers wait for their lists; no
//! object of them is ever stored.

use super::{PLAIN, Rules};

pub(super) static RULES: Rules = Rules {
    validate: |object, errors| {
        let detail = "Skiff does not use API Priority and Fairness; it limits each user's CPU time instead \
                      (see the server's flag --user-cpu-share)";
        errors.forbidden(&object.field("kind"), detail);
    },
    ..PLAIN
};

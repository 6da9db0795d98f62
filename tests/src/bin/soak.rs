//! Runs the fault campaign or the release campaign with the arguments of `cargo xtask soak`.

use std::process::ExitCode;

use skiff_tests::soak::{self, Options};

fn main() -> ExitCode {
    let has = |flag| std::env::args().any(|arg| arg == flag);
    if has("--list") {
        print!("{}", soak::table(has("--releases")));
        return ExitCode::SUCCESS;
    }
    match Options::parse(std::env::args().skip(1)) {
        Ok(options) => soak::run(&options).map_or(ExitCode::FAILURE, |_| ExitCode::SUCCESS),
        Err(why) => {
            eprintln!("soak: {why}");
            ExitCode::from(2)
        }
    }
}

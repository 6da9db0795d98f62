//! Runs the fault campaign, the release campaign or the Compose campaign with the arguments of `cargo xtask soak`.

use std::process::ExitCode;

use skiff_tests::soak::{self, Options, compose};

fn main() -> ExitCode {
    let has = |flag| std::env::args().any(|arg| arg == flag);
    if has("--list") {
        if has("--compose") {
            print!("{}", compose::table());
        } else {
            print!("{}", soak::table(has("--releases")));
        }
        return ExitCode::SUCCESS;
    }
    let args = std::env::args().skip(1);
    let has_passed = if has("--compose") {
        compose::Options::parse(args)
            .map(|options| compose::run(&options).is_ok())
            .map_err(|usage| usage.to_string())
    } else {
        Options::parse(args).map(|options| soak::run(&options).is_ok())
    };
    match has_passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("soak: {why}");
            ExitCode::from(2)
        }
    }
}

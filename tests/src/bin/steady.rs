//! `steady CLIENTS PACE_MS NAME,keep|new,HOST:PORT,PATH[,HOST]…`: generates a steady HTTP load until stdin is closed,
//! then prints the statistics of each stream as JSON.

use std::process::ExitCode;

fn main() -> ExitCode {
    match skiff_tests::steady::run(std::env::args().skip(1)) {
        Ok(accounts) => {
            println!("{accounts}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("steady: {why}");
            ExitCode::from(2)
        }
    }
}

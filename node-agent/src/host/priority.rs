//! Lowers the processor priority of copying that nothing waits for.

use rustix::process::{getpriority_process, setpriority_process};
use rustix::thread::gettid;

/// A thread with this niceness weighs a tenth of the others in its group.
const NICENESS: i32 = 10;

/// Does `work` on this thread, which yields to others meanwhile.
pub(crate) fn in_background<T>(work: impl FnOnce() -> T) -> T {
    let thread = Some(gettid());
    let Ok(usual) = getpriority_process(thread) else {
        return work();
    };
    setpriority_process(thread, NICENESS.max(usual)).ok();
    let result = work();
    setpriority_process(thread, usual).ok();
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_working_thread_yields() {
        let niceness = || getpriority_process(Some(gettid())).unwrap();
        let usual = niceness();
        let lowered = std::thread::spawn(move || in_background(niceness));
        assert_eq!(lowered.join().unwrap(), NICENESS.max(usual));
        assert_eq!(niceness(), usual);
    }
}

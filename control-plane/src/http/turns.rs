//! Spreads a burst of work over many turns of the runtime's queue. The queue is first in, first out, so a heartbeat or a
//! user's request would otherwise wait behind the whole burst, at each of its steps.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use tokio::sync::Semaphore;

/// Lets a limited number of tasks go on in each turn, in the order of their arrival.
pub(crate) struct Turns(Semaphore);

impl Turns {
    pub(crate) const fn new(per_turn: usize) -> Self {
        Self(Semaphore::const_new(per_turn))
    }

    /// Waits for the caller's turn.
    pub(crate) async fn wait(&self) {
        let _turn = self.0.acquire().await;
        tokio::task::yield_now().await;
    }

    /// Runs `work`, and waits for a turn before each of its steps. It holds no turn while it waits for its peer.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            self.wait().await;
            if let Poll::Ready(result) =
                poll_fn(|context| Poll::Ready(work.as_mut().poll(context))).await
            {
                return result;
            }
            until_woken().await;
        }
    }
}

async fn until_woken() {
    let mut is_woken = false;
    poll_fn(
        |_| if std::mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending },
    )
    .await;
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::watch;
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn other_tasks_overtake_a_burst_and_stalled_work_holds_up_nothing() {
        const BURST: usize = 1000;
        let turns = Arc::new(Turns::new(2));
        let done = Arc::new(AtomicUsize::new(0));
        let (start, started) = watch::channel(false);
        let mut tasks = JoinSet::new();
        for _ in 0..2 {
            let turns = Arc::clone(&turns);
            tokio::spawn(async move { turns.run(std::future::pending::<()>()).await });
        }
        for _ in 0..BURST {
            let (turns, done, mut started) =
                (Arc::clone(&turns), Arc::clone(&done), started.clone());
            tasks.spawn(async move {
                turns.run(started.wait_for(|is_set| *is_set)).await.unwrap();
                done.fetch_add(1, Ordering::Relaxed);
            });
        }
        for _ in 0..2 * BURST {
            tokio::task::yield_now().await;
        }
        start.send_replace(true);
        let other = tokio::spawn(async move { done.load(Ordering::Relaxed) });
        assert!(other.await.unwrap() < BURST / 10);
        assert_eq!(tasks.join_all().await.len(), BURST);
    }
}

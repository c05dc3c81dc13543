//! Retries the creation of the demo's promotions. On a busy machine a request can time out, or the
//! leader can change, although nothing is broken.

use std::time::Duration;

use qiang_consumers::program::Failure;

const ATTEMPTS: u32 = 5;
const DELAY: Duration = Duration::from_millis(500);

/// Runs an idempotent step until it succeeds. Returns the failure of the last attempt.
pub(super) async fn retry<T>(step: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    for _ in 1..ATTEMPTS {
        if let Ok(value) = step().await {
            return Ok(value);
        }
        tokio::time::sleep(DELAY).await;
    }
    step().await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    async fn succeed_at(wanted: u32) -> Result<u32, Failure> {
        let attempts = Cell::new(0);
        retry(async || {
            attempts.set(attempts.get() + 1);
            match attempts.get() {
                attempt if attempt == wanted => Ok(attempt),
                attempt => Err(Failure::Server(format!("attempt {attempt}"))),
            }
        })
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_is_retried_until_it_succeeds_or_the_attempts_are_used_up() {
        assert_eq!(succeed_at(ATTEMPTS).await.unwrap(), ATTEMPTS);
        let failure = succeed_at(ATTEMPTS + 1).await.unwrap_err();
        assert_eq!(failure.to_string(), "attempt 5");
    }
}

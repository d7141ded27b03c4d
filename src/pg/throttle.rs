//! Leaving the processor to others while a purge is at work.
//!
//! A purge can wait, and writers cannot. Where all processors are busy, the system lets whoever works without a
//! pause go on for some milliseconds, and a writer whose own work takes much less waits for so long. `make bench
//! ONLY=purge` shows it: with two processors and eight writers their p99 beside a purge was 1.6 to 3.2 times that
//! without one, where the purge did not pause.

use core::cell::Cell;
use core::time::Duration;
use std::time::Instant;

/// How long to work without a pause.
const SLICE: Duration = Duration::from_micros(500);

/// As short as a sleep can be: it takes some 50 microseconds more.
const SHORT_PAUSE: Duration = Duration::from_micros(1);

/// How long others have the processor where they compete for it.
const LONG_PAUSE: Duration = Duration::from_millis(4);

/// Who waits longer for a processor, within a slice and its pause, competes for it.
const COMPETITION: Duration = Duration::from_micros(50);

thread_local! {
    static SINCE: Cell<Option<Instant>> = const { Cell::new(None) };
    static WAITED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Offers the processor to others, if this session has had it for long. Costs next to nothing else.
pub fn yield_cpu() {
    let is_due = SINCE.get().is_none_or(|since| since.elapsed() >= SLICE);
    if is_due {
        std::thread::sleep(SHORT_PAUSE);
        let waited = time_waited();
        if waited.saturating_sub(WAITED.replace(waited)) > COMPETITION {
            std::thread::sleep(LONG_PAUSE);
        }
        SINCE.set(Some(Instant::now()));
    }
}

/// How long this process has been ready to run while others had the processors; zero where the system does not tell.
fn time_waited() -> Duration {
    // Nanoseconds of work, nanoseconds of waiting, turns.
    std::fs::read_to_string("/proc/self/schedstat")
        .ok()
        .and_then(|line| line.split(' ').nth(1)?.parse().ok())
        .map_or(Duration::ZERO, Duration::from_nanos)
}

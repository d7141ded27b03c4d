//! How often each outcome was seen, printed at the end of a mode.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

#[derive(Default)]
pub struct Counts(Mutex<BTreeMap<String, u64>>);

impl Counts {
    pub fn add(&self, what: &str) {
        self.add_many(what, 1);
    }

    pub fn add_many(&self, what: &str, number: u64) {
        let mut counts = self.lock();
        match counts.get_mut(what) {
            Some(count) => *count += number,
            None => {
                counts.insert(what.to_owned(), number);
            }
        }
    }

    pub fn get(&self, what: &str) -> u64 {
        self.lock().get(what).copied().unwrap_or_default()
    }

    /// Sums the counts whose names begin with `prefix`.
    pub fn sum(&self, prefix: &str) -> u64 {
        let counts = self.lock();
        let counts = counts.iter().filter(|(what, _)| what.starts_with(prefix));
        counts.map(|(_, count)| count).sum()
    }

    pub fn print(&self) {
        for (what, count) in self.lock().iter() {
            println!("  {count:>7} {what}");
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.0
            .lock()
            .unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

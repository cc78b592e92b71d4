//! Tracks the size of every log entry, so that snapshots and purges can be triggered by bytes.

use std::collections::VecDeque;

/// Sizes of consecutive entries, each capped at 4 GiB.
#[derive(Debug, Default)]
pub(crate) struct Sizes {
    /// Index of the first entry.
    first: u64,
    sizes: VecDeque<u32>,
    total_bytes: u64,
}

impl Sizes {
    /// Records the size of the next entry.
    pub fn push(&mut self, index: u64, size: u64) {
        if self.sizes.is_empty() {
            self.first = index;
        }
        let size = u32::try_from(size).unwrap_or(u32::MAX);
        self.total_bytes += u64::from(size);
        self.sizes.push_back(size);
    }

    /// Removes the entries starting at `next`.
    pub fn truncate(&mut self, next: u64) {
        while self.first + self.sizes.len() as u64 > next
            && let Some(size) = self.sizes.pop_back()
        {
            self.total_bytes -= u64::from(size);
        }
    }

    /// Removes the entries up to and including `upto`.
    pub fn purge(&mut self, upto: u64) {
        while self.first <= upto
            && let Some(size) = self.sizes.pop_front()
        {
            self.first += 1;
            self.total_bytes -= u64::from(size);
        }
    }

    /// Returns the total size of all entries in bytes.
    pub fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// Returns the total size in bytes of the entries starting at `next`.
    pub fn bytes_from(&self, next: u64) -> u64 {
        let before = usize::try_from(next.saturating_sub(self.first)).unwrap_or(usize::MAX).min(self.sizes.len());
        self.sizes.range(before..).map(|size| u64::from(*size)).sum()
    }

    /// Returns the lowest index such that the entries from it up to `end` (exclusive) fit in
    /// `bytes`.
    pub fn first_index_within(&self, end: u64, bytes: u64) -> u64 {
        let count = usize::try_from(end.saturating_sub(self.first)).unwrap_or(usize::MAX).min(self.sizes.len());
        let mut taken = 0;
        let fits = self.sizes.range(..count).rev().take_while(|size| {
            taken += u64::from(**size);
            taken <= bytes
        });
        self.first + (count - fits.count()) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_follow_the_log() {
        let mut sizes = Sizes::default();
        (5..10).for_each(|index| sizes.push(index, 10 * index));
        assert_eq!(
            (sizes.total_bytes(), sizes.bytes_from(0), sizes.bytes_from(8), sizes.bytes_from(10)),
            (350, 350, 170, 0)
        );
        assert_eq!([0, 90, 169, 170, 1000].map(|bytes| sizes.first_index_within(10, bytes)), [10, 9, 9, 8, 5]);
        assert_eq!(sizes.first_index_within(8, 70), 7);
        sizes.purge(5);
        sizes.truncate(9);
        assert_eq!((sizes.total_bytes(), sizes.bytes_from(8)), (60 + 70 + 80, 80));
        sizes.purge(100);
        sizes.push(200, 1 << 40);
        assert_eq!((sizes.total_bytes(), sizes.first_index_within(201, 5)), (u64::from(u32::MAX), 201));
    }
}

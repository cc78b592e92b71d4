//! LRU cache of compiled filters that contain regular expressions, which cost more to compile than
//! to evaluate on a few rows.

use super::evaluate::Program;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Maximum number of cached filters.
const MAX_ENTRIES: usize = 32;
/// Maximum length of a cached expression.
const MAX_EXPRESSION_BYTES: usize = 1 << 10;
/// Maximum number of patterns in a cached filter. With the per-pattern size limit, this bounds
/// memory use.
const MAX_CACHED_PATTERNS: usize = 4;

struct CacheEntry {
    /// Name of the row type.
    rows: &'static str,
    text: Box<str>,
    program: Arc<Program>,
}

/// Ordered from least to most recently used.
static CACHE: Mutex<VecDeque<CacheEntry>> = Mutex::new(VecDeque::new());

fn lock_cache() -> MutexGuard<'static, VecDeque<CacheEntry>> {
    CACHE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the cached program for an expression and row type.
pub fn get(rows: &'static str, text: &str) -> Option<Arc<Program>> {
    if text.is_empty() || text.len() > MAX_EXPRESSION_BYTES {
        return None;
    }
    let mut entries = lock_cache();
    let at = entries.iter().rposition(|entry| *entry.text == *text && entry.rows == rows)?;
    let found = entries.remove(at)?;
    let program = Arc::clone(&found.program);
    entries.push_back(found);
    Some(program)
}

/// Caches a program if it has patterns and is within the limits, evicting the oldest entry if full.
pub fn put(rows: &'static str, text: &str, program: &Arc<Program>) {
    if text.len() > MAX_EXPRESSION_BYTES || !(1..=MAX_CACHED_PATTERNS).contains(&program.size().patterns) {
        return;
    }
    let mut entries = lock_cache();
    if entries.len() >= MAX_ENTRIES {
        entries.pop_front();
    }
    entries.push_back(CacheEntry { rows, text: text.into(), program: Arc::clone(program) });
}

//! LRU cache of compiled filters that contain regular expressions, which cost more to compile than
//! to evaluate on a few rows.

use super::evaluate::Program;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Maximum number of cached filters.
const MOST: usize = 32;
/// Maximum length of a cached expression.
const LONGEST: usize = 1 << 10;
/// Maximum number of patterns in a cached filter. With the per-pattern size limit, this bounds
/// memory use.
const MOST_PATTERNS: usize = 4;

struct Known {
    /// Name of the row type.
    rows: &'static str,
    text: Box<str>,
    program: Arc<Program>,
}

/// Ordered from least to most recently used.
static KNOWN: Mutex<VecDeque<Known>> = Mutex::new(VecDeque::new());

fn known() -> MutexGuard<'static, VecDeque<Known>> {
    KNOWN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the cached program for an expression and row type.
pub fn get(rows: &'static str, text: &str) -> Option<Arc<Program>> {
    if text.is_empty() || text.len() > LONGEST {
        return None;
    }
    let mut entries = known();
    let at = entries.iter().rposition(|entry| *entry.text == *text && entry.rows == rows)?;
    let found = entries.remove(at)?;
    let program = Arc::clone(&found.program);
    entries.push_back(found);
    Some(program)
}

/// Caches a program if it has patterns and is within the limits, evicting the oldest entry if full.
pub fn put(rows: &'static str, text: &str, program: &Arc<Program>) {
    if text.len() > LONGEST || !(1..=MOST_PATTERNS).contains(&program.size().patterns) {
        return;
    }
    let mut entries = known();
    if entries.len() >= MOST {
        entries.pop_front();
    }
    entries.push_back(Known { rows, text: text.into(), program: Arc::clone(program) });
}

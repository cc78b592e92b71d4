//! LRU cache of compiled filters that contain regular expressions, which cost more to compile than
//! to evaluate on a few rows.

use super::evaluate::Program;
use lru::LruCache;
use std::num::NonZeroUsize;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

/// Maximum number of cached filters.
const MAX_ENTRIES: NonZeroUsize = NonZeroUsize::new(32).expect("not zero");
/// Maximum length of a cached expression.
const MAX_EXPRESSION_BYTES: usize = 1 << 10;
/// Maximum number of patterns in a cached filter. With the per-pattern size limit, this bounds
/// memory use.
const MAX_CACHED_PATTERNS: usize = 4;

/// Programs by the name of their row type and their expression.
type Programs = LruCache<(&'static str, Box<str>), Arc<Program>>;

static CACHE: LazyLock<Mutex<Programs>> = LazyLock::new(|| Mutex::new(LruCache::new(MAX_ENTRIES)));

fn lock_cache() -> MutexGuard<'static, Programs> {
    CACHE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the cached program for an expression and row type.
pub fn get(row_type: &'static str, text: &str) -> Option<Arc<Program>> {
    if text.is_empty() || text.len() > MAX_EXPRESSION_BYTES {
        return None;
    }
    let key = (row_type, text.into());
    lock_cache().get(&key).cloned()
}

/// Caches a program if it has patterns and is within the limits.
pub fn put(row_type: &'static str, text: &str, program: &Arc<Program>) {
    if text.len() > MAX_EXPRESSION_BYTES || !(1..=MAX_CACHED_PATTERNS).contains(&program.size().patterns) {
        return;
    }
    lock_cache().put((row_type, text.into()), Arc::clone(program));
}

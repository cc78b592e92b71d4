//! Truncation of check output.

pub use tribune_process::Tail;

/// Truncates output to its first `limit` bytes, and appends a note if anything was cut.
pub fn truncate_output(note: &str, limit: usize) -> String {
    if note.len() <= limit {
        return note.to_owned();
    }
    let head = String::from_utf8_lossy(&note.as_bytes()[..limit]);
    format!("{head} ... (captured {limit} of {} bytes)", note.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_retains_the_beginning() {
        assert_eq!(truncate_output("fine", 4), "fine");
        assert_eq!(truncate_output("finer", 4), "fine ... (captured 4 of 5 bytes)");
    }
}

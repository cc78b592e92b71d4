//! Truncation of check output.

pub use tribune_process::Tail;

/// Truncates output to its first `limit` bytes, and appends a note if anything was cut.
pub fn truncate_output(output: &str, limit: usize) -> String {
    if output.len() <= limit {
        return output.to_owned();
    }
    let head = String::from_utf8_lossy(&output.as_bytes()[..limit]);
    format!("{head} ... (captured {limit} of {} bytes)", output.len())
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

//! A bounded buffer that retains the end of a long output.

/// Keeps the last `limit` bytes of what is written to it and counts the rest.
#[derive(Debug)]
pub struct Tail {
    limit: usize,
    total: u64,
    bytes: Vec<u8>,
}

impl Tail {
    /// Creates an empty buffer that retains `limit` bytes.
    pub fn new(limit: usize) -> Tail {
        Tail { limit: limit.max(1), total: 0, bytes: Vec::new() }
    }

    /// Appends `chunk`. The cost is amortized O(1) per byte, because old data is dropped `limit`
    /// bytes at a time.
    pub fn write(&mut self, chunk: &[u8]) {
        self.total += chunk.len() as u64;
        let chunk = &chunk[chunk.len().saturating_sub(self.limit)..];
        self.bytes.extend_from_slice(chunk);
        if self.bytes.len() > 2 * self.limit {
            self.bytes.drain(..self.bytes.len() - self.limit);
        }
    }

    fn retained(&self) -> &[u8] {
        &self.bytes[self.bytes.len().saturating_sub(self.limit)..]
    }

    /// Returns the retained bytes as a lossy UTF-8 string.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(self.retained()).into_owned()
    }

    /// Returns the retained output, preceded by a notice if it was truncated.
    pub fn captured(&self) -> String {
        let text = self.text();
        if self.total <= self.limit as u64 {
            return text;
        }
        format!("Captured {} of {} bytes\n...\n{text}", self.limit, self.total)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_bytes_are_retained() {
        let mut tail = Tail::new(5);
        assert_eq!(tail.captured(), "");
        tail.write(b"abc");
        tail.write(b"de");
        assert_eq!(tail.captured(), "abcde");
        for _ in 0..100 {
            tail.write(b"fg");
        }
        tail.write(b"0123456789");
        assert_eq!(tail.text(), "56789");
        assert_eq!(tail.captured(), "Captured 5 of 215 bytes\n...\n56789");
    }
}

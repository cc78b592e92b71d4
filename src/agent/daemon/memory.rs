//! What a process that runs for long has of memory: no more than it uses.
//!
//! The allocator keeps for a thread what was freed of its memory, and looks at it again when that thread allocates. A thread that has nothing to do
//! never does: 70 MiB stayed for good when 8,000 waiting clients had left. What a thread keeps is free when it ends, so the threads of the runtime are
//! replaced when they keep much.
//!
//! The system keeps each page of the program that was ever run, and its neighbours. Most of them only the start needs, or something that happens
//! seldom, so they are let go again and again.

use futures::future::join_all;
use nix::sys::mman::{MmapAdvise, madvise};
use nix::sys::prctl;
use std::collections::HashSet;
use std::ffi::{CString, OsString};
use std::ops::Range;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::task::block_in_place;
use tribune_telemetry::metrics::anonymous_memory;

/// Time between two looks at the memory.
const LOOK: Duration = Duration::from_secs(30);

/// Memory beyond a fifth more than the least that there was is worth new threads, in bytes.
const WORTH: u64 = 8 << 20;

/// Longest wait for a thread that is busy: it is left alone this time.
const PATIENCE: Duration = Duration::from_millis(5);

/// Time in which another thread takes over; nobody waits for it.
const HANDOVER: Duration = Duration::from_millis(50);

/// Keeps the kernel from backing the heap with huge pages: an agent is mostly small and idle, and a huge page under every
/// touched corner of the heap more than doubles its memory. The first corners are touched before any code of ours runs, so
/// the process starts over once: the switch survives that. A kernel without the switch changes nothing.
pub fn refuse_huge_pages() {
    if prctl::get_thp_disable() == Ok(true) {
        show_own_name();
        return;
    }
    if prctl::set_thp_disable(true).is_err() {
        return;
    }
    let text = |text: OsString| CString::new(text.into_vec()).ok();
    let arguments: Option<Vec<CString>> = std::env::args_os().map(text).collect();
    let program = std::env::current_exe().ok().and_then(|path| text(path.into_os_string()));
    if let (Some(program), Some(arguments)) = (program, arguments) {
        // on failure the process goes on as it is
        let _ = nix::unistd::execv(&program, &arguments);
    }
}

/// Starting over shows the program's file in the list of processes; this shows the name it was called by.
fn show_own_name() {
    let called = std::env::args_os().next().map(PathBuf::from);
    let name = called.as_deref().and_then(Path::file_name).and_then(|name| CString::new(name.as_bytes()).ok());
    if let Some(name) = name {
        let _ = prctl::set_name(&name);
    }
}

/// Looks at the memory for as long as the process lives. What is in use may be much too: then the threads are replaced for nothing, at the price of
/// starting some.
pub async fn keep_small() {
    let mut least = anonymous_memory();
    loop {
        tokio::time::sleep(LOOK).await;
        let_go_of_program();
        let now = anonymous_memory();
        least = least.min(now);
        if now > least + least / 5 + WORTH {
            let replaced = replace_threads().await.len();
            tracing::trace!(target: "agent", replaced, bytes = now, "replaced threads for the memory that they keep");
        }
    }
}

/// Lets go of the pages of the program and its libraries. Those that are run again come back from the page cache, at less than a microsecond each.
/// What differs from its file is looked for each time: whoever traces the program may have written there since.
#[allow(unsafe_code)]
fn let_go_of_program() {
    for pages in unchanged(&std::fs::read_to_string("/proc/self/smaps").unwrap_or_default()) {
        let Some(start) = NonNull::new(std::ptr::without_provenance_mut(pages.start)) else { continue };
        // SAFETY: nobody can write there, and nothing there differs from its file, from which the system reads it again
        let _ = unsafe { madvise(start, pages.len(), MmapAdvise::MADV_DONTNEED) };
    }
}

/// The addresses in `/proc/self/smaps` that show files as they are and can only be read or run. Others have pages that are nowhere else.
fn unchanged(smaps: &str) -> Vec<Range<usize>> {
    let mut found: Vec<Range<usize>> = Vec::new();
    let mut lines = smaps.lines().peekable();
    while let Some(line) = lines.next() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let mut kept = 0;
        // lines about these addresses begin with a name and a colon
        while let Some(figure) = lines.next_if(|line| line.split(' ').next().is_some_and(|word| word.ends_with(':'))) {
            let (name, value) = figure.split_once(':').unwrap_or_default();
            if ["Anonymous", "Swap", "Locked"].contains(&name) {
                kept += value.trim().trim_end_matches(" kB").parse::<u64>().unwrap_or(1);
            }
        }
        let [addresses, "r--p" | "r-xp", _, _, _, path, ..] = words[..] else { continue };
        let bounds = addresses.split_once('-').map(|(start, end)| {
            (usize::from_str_radix(start, 16).unwrap_or(0), usize::from_str_radix(end, 16).unwrap_or(0))
        });
        if let Some((start, end)) = bounds
            && kept == 0
            && path.starts_with('/')
        {
            found.push(start..end);
        }
    }
    found
}

/// Lets other threads do the work of those that the runtime has now, which end soon after. Gives those that were replaced.
async fn replace_threads() -> HashSet<ThreadId> {
    let all = Handle::current().metrics().num_workers();
    let met = Arc::new(AtomicUsize::new(0));
    let replace = |_| {
        let met = met.clone();
        tokio::spawn(async move {
            // as long as all wait for each other, each is on a thread of its own
            met.fetch_add(1, Relaxed);
            let begun = Instant::now();
            while met.load(Relaxed) < all && begun.elapsed() < PATIENCE {
                thread::sleep(PATIENCE / 50);
            }
            block_in_place(|| thread::sleep(HANDOVER));
            thread::current().id()
        })
    };
    join_all((0..all).map(replace)).await.into_iter().filter_map(Result::ok).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pages_that_are_in_their_file_are_let_go() {
        let area = |line: &str, anonymous, swap| {
            format!("{line}\nSize: 8 kB\nAnonymous: {anonymous} kB\nSwap: {swap} kB\nVmFlags: rd mr\n")
        };
        let smaps = [
            area("1000-3000 r-xp 00002000 fe:00 26                     /usr/bin/a program", 0, 0),
            area("3000-4000 r--p 00004000 fe:00 26                     /usr/bin/a program", 4, 0),
            area("4000-5000 r--p 00004000 fe:00 26                     /usr/bin/a program", 0, 4),
            area("5000-6000 rw-p 00004000 fe:00 26                     /usr/bin/a program", 0, 0),
            area("6000-7000 r--p 00000000 00:00 0 ", 0, 0),
            area("7000-8000 r-xp 00000000 00:00 0                      [vdso]", 0, 0),
            area("8000-9000 r--p 00000000 fe:00 27                     /lib/libc.so.6", 0, 0),
        ];
        assert_eq!(unchanged(&smaps.concat()), [0x1000..0x3000, 0x8000..0x9000]);
        let before = unchanged(&std::fs::read_to_string("/proc/self/smaps").expect("a list"));
        assert!(!before.is_empty());
        let_go_of_program();
        assert_eq!(unchanged(&std::fs::read_to_string("/proc/self/smaps").expect("a list")), before);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn all_threads_are_replaced() {
        // a busy machine may hold one up: then it is its turn the next time
        let mut before = replace_threads().await;
        for _ in 0..100 {
            let now = replace_threads().await;
            if now.len() == 3 && now.is_disjoint(&before) {
                return;
            }
            before = now;
        }
        panic!("some thread is never replaced");
    }
}

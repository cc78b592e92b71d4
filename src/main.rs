//! Hands the arguments to the command line, and has what a program has only once: its allocator, and how it compares bytes.

use libmimalloc_sys::{
    mi_free, mi_malloc, mi_malloc_aligned, mi_realloc, mi_realloc_aligned, mi_zalloc, mi_zalloc_aligned,
};
use std::alloc::{GlobalAlloc, Layout};
use std::ffi::{c_int, c_void};

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() {
    std::process::exit(tribune::cli::run(std::env::args_os().collect()));
}

/// The allocator of the process. mimalloc aligns whatever it gives as C wants it, which is enough for all but a few types; asked for an alignment it
/// goes a longer way. Large blocks go that way all the same: an idle server has 2 MiB less of them afterwards.
struct MiMalloc;

/// What all memory is aligned to that is at least as long, bytes.
const ALIGNED: usize = 16;

/// Longest block that comes the short way, bytes.
const SMALL: usize = 1024;

fn is_plain(size: usize, align: usize) -> bool {
    align <= ALIGNED && align <= size && size <= SMALL
}

// SAFETY: these are the functions of one allocator, each called as its documentation wants it; a block may be freed and resized by the plain
// ones however it was made
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for MiMalloc {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let block = match is_plain(layout.size(), layout.align()) {
            true => unsafe { mi_malloc(layout.size()) },
            false => unsafe { mi_malloc_aligned(layout.size(), layout.align()) },
        };
        block.cast()
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let block = match is_plain(layout.size(), layout.align()) {
            true => unsafe { mi_zalloc(layout.size()) },
            false => unsafe { mi_zalloc_aligned(layout.size(), layout.align()) },
        };
        block.cast()
    }

    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        unsafe { mi_free(block.cast()) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let moved = match is_plain(size, layout.align()) {
            true => unsafe { mi_realloc(block.cast(), size) },
            false => unsafe { mi_realloc_aligned(block.cast(), size, layout.align()) },
        };
        moved.cast()
    }
}

/// What the compiler calls for `==` on texts and bytes, in the place of the C library's function of that name.
///
/// An empty `String` points to no memory. With AVX-512 glibc reads there all the same, under a mask, and the processor takes the time of thirty
/// comparisons to find that this is no fault. Most texts of a request or a row are empty.
///
/// # Safety
/// Both point to `length` bytes.
#[allow(unsafe_code)]
#[unsafe(no_mangle)]
unsafe extern "C" fn bcmp(left: *const c_void, right: *const c_void, length: usize) -> c_int {
    unsafe extern "C" {
        fn memcmp(left: *const c_void, right: *const c_void, length: usize) -> c_int;
    }
    // SAFETY: it wants the same
    if length == 0 { 0 } else { unsafe { memcmp(left, right, length) } }
}

#[cfg(test)]
mod tests {
    #[repr(align(64))]
    #[derive(Clone, PartialEq)]
    struct Line([u8; 64]);

    /// Of each length several, since the first block of a page is aligned to much anyway.
    fn assert_aligned<T: Clone + PartialEq>(value: T) {
        for length in (1..200).chain([1025, 3000, 9000, 70_000]) {
            let mut kept = vec![vec![value.clone(); length]; 3];
            kept.iter_mut().for_each(|values| values.extend_from_slice(&[value.clone(), value.clone()]));
            for values in &kept {
                assert!(values.iter().all(|kept| *kept == value));
                assert!(
                    values.as_ptr().is_aligned(),
                    "{length} x {}: {:p}",
                    std::any::type_name::<T>(),
                    values.as_ptr()
                );
            }
        }
    }

    #[test]
    fn memory_is_aligned_as_each_type_wants_it() {
        assert_aligned(1_u8);
        assert_aligned([1_u64; 3]);
        assert_aligned(1_u128);
        assert_aligned([1_u128; 5]);
        assert_aligned(Line([1; 64]));
    }
}

//! The C library's allocator. glibc keeps freed memory, which then counts as used. musl returns it by itself.

/// Returns free pages to the system. It walks the allocator's free lists.
#[doc(hidden)]
pub fn trim_allocator() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it has no precondition, and touches only free memory.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Lets the allocator keep only a small part of a memory limit unused. It applies to the whole process, so call it from a program, and
/// not from a library.
///
/// After large allocations, glibc otherwise keeps up to 64 MiB for each thread, which no trimming returns.
pub fn fit_allocator(memory_limit: u64) {
    #[cfg(target_env = "gnu")]
    if let Ok(bytes @ 1..0x80_0000) = i32::try_from(memory_limit / 512) {
        // SAFETY: these options take any size up to 32 MiB, at any time.
        unsafe {
            libc::mallopt(libc::M_MMAP_THRESHOLD, bytes.max(256 << 10));
            libc::mallopt(libc::M_TRIM_THRESHOLD, 2 * bytes.max(256 << 10));
        }
    }
    #[cfg(not(target_env = "gnu"))]
    let _ = memory_limit;
}

/// The bytes that the C library's allocator has handed out, and those that it holds unused. Only glibc 2.33 and later tell them.
///
/// It walks the allocator's free lists: not for a thread that others wait for.
#[must_use]
pub fn allocator_bytes() -> Option<(usize, usize)> {
    #[cfg(target_env = "gnu")]
    {
        type Function = Option<extern "C" fn() -> libc::mallinfo2>;
        // SAFETY: the name ends with a zero, and the address is null or that of glibc's function of this type. It is looked up so that
        // the program also links with an older glibc.
        let mallinfo2 = unsafe {
            let address = libc::dlsym(libc::RTLD_DEFAULT, c"mallinfo2".as_ptr());
            std::mem::transmute::<*mut libc::c_void, Function>(address)
        };
        mallinfo2.map(|call| call()).map(|of| (of.uordblks + of.hblkhd, of.fordblks))
    }
    #[cfg(not(target_env = "gnu"))]
    None
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_block_counts_though_none_of_it_is_resident() {
        let block = std::hint::black_box(Vec::<u8>::with_capacity(1 << 30));
        assert!(super::allocator_bytes().is_none_or(|(used, _)| used >= block.capacity()));
    }
}

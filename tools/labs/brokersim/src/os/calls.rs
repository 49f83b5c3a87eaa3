//! The functions of the C library that std, mio, socket2 and the engine use for threads, time, random numbers and sockets. The linker
//! prefers these to glibc's. A thread that is not simulated, and a real descriptor, get glibc's.
//!
//! `syscall`, `fcntl`, `ioctl` and `open` are variadic in C. On x86-64 and AArch64 Linux, integers and pointers are passed to them as to any function.

use super::epoll::{FIRST_DESCRIPTOR, FIRST_SOCKET};
use super::threads::{self, Main, Wait, block, is_simulated, outside};
use super::{MILLISECOND, SECOND, address, with};
use libc::{
    addrinfo, c_char, c_int, c_long, c_void, clockid_t, epoll_event, iovec, msghdr, pollfd,
    pthread_attr_t, pthread_t, sockaddr_in, socklen_t, timespec,
};
use std::ffi::CStr;
use std::io::{Seek, Write};
use std::net::SocketAddrV4;
use std::os::fd::{FromRawFd, IntoRawFd};
use std::ptr::null_mut;
use std::slice;
use std::sync::atomic::{AtomicPtr, Ordering::Relaxed};

macro_rules! replace {
    ($(fn $name:ident($($argument:ident: $kind:ty),*) -> $result:ty, if $applies:expr => $body:block)*) => {$(
        #[unsafe(no_mangle)]
        #[allow(unused_unsafe, reason = "not every body follows a pointer")]
        unsafe extern "C" fn $name($($argument: $kind),*) -> $result {
            static REAL: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
            if is_simulated() && $applies {
                // SAFETY: the caller keeps the contract of the function's manual page, and a body uses pointers only as that allows.
                return unsafe { $body };
            }
            // SAFETY: the name ends with a zero byte, and glibc's function of that name has this signature and the same contract.
            unsafe {
                if REAL.load(Relaxed).is_null() {
                    let name = concat!(stringify!($name), "\0");
                    REAL.store(libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()), Relaxed);
                }
                type Real = unsafe extern "C" fn($($kind),*) -> $result;
                std::mem::transmute::<*mut c_void, Real>(REAL.load(Relaxed))($($argument),*)
            }
        }
    )*};
}

// Threads, time and random numbers.
replace! {
    fn pthread_create(handle: *mut pthread_t, how: *const pthread_attr_t, main: Main, argument: *mut c_void) -> c_int, if true => {
        threads::start((main, argument), |main, argument| {
            assert_eq!(pthread_create(handle, how, main, argument), 0, "no thread can be started");
            *handle
        });
        0
    }
    fn pthread_join(handle: pthread_t, result: *mut *mut c_void) -> c_int, if true => {
        threads::await_end(handle);
        outside(|| pthread_join(handle, result))
    }
    fn sched_yield() -> c_int, if true => { sleep(0) }
    fn nanosleep(span: *const timespec, _left: *mut timespec) -> c_int, if true => { sleep(nanos(&*span)) }
    fn clock_nanosleep(clock: clockid_t, flags: c_int, time: *const timespec, _left: *mut timespec) -> c_int, if true => {
        let now = if flags == libc::TIMER_ABSTIME { now(clock) } else { 0 };
        sleep(nanos(&*time).saturating_sub(now))
    }
    fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int, if true => {
        let now = now(clock);
        time.write(timespec { tv_sec: (now / SECOND) as _, tv_nsec: (now % SECOND) as _ });
        0
    }
    fn getrandom(to: *mut u8, len: usize, _flags: u32) -> isize, if true => {
        let mut bytes = vec![0; len];
        with(|os| os.chance.fill(&mut bytes));
        put(&bytes, to)
    }
    fn syscall(number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize) -> c_long,
    if number == libc::SYS_futex || number == libc::SYS_getrandom => {
        match number {
            libc::SYS_futex => futex(a as _, b as _, c as _, d as _),
            _ => getrandom(a as _, b, 0) as _,
        }
    }
}

// Files and epoll.
replace! {
    fn open64(path: *const c_char, _flags: c_int, _mode: u32) -> c_int, if true => {
        let text = with(|os| os.kernel_file(CStr::from_ptr(path).to_bytes()));
        or_errno(text.ok_or(libc::ENOENT).map(|text| {
            let mut file = std::fs::File::from_raw_fd(libc::memfd_create(c"".as_ptr(), 0));
            file.write_all(text.as_bytes()).and_then(|()| file.rewind()).unwrap();
            file.into_raw_fd()
        }))
    }
    fn open(path: *const c_char, flags: c_int, mode: u32) -> c_int, if true => { open64(path, flags, mode) }
    fn close(fd: c_int) -> c_int, if fd >= FIRST_DESCRIPTOR => {
        with(|os| os.unwatch(fd));
        if fd >= FIRST_SOCKET {
            with(|os| os.close_descriptor(fd));
        }
        0
    }
    fn fcntl(fd: c_int, command: c_int, _argument: usize) -> c_int, if fd >= FIRST_DESCRIPTOR => {
        match command {
            // Closing an epoll does nothing, so its copy can have the same number.
            libc::F_DUPFD_CLOEXEC if fd < FIRST_SOCKET => fd,
            libc::F_DUPFD_CLOEXEC => with(|os| os.net.duplicate(fd)),
            libc::F_GETFD => libc::FD_CLOEXEC,
            libc::F_GETFL => libc::O_NONBLOCK,
            _ => panic!("fcntl {command} is not simulated"),
        }
    }
    fn ioctl(fd: c_int, request: libc::Ioctl, _argument: usize) -> c_int, if fd >= FIRST_DESCRIPTOR => {
        assert_eq!(request, libc::FIONBIO, "no other ioctl is simulated");
        0
    }
    fn eventfd(_count: u32, _flags: c_int) -> c_int, if true => { with(|os| os.open_descriptor()) }
    fn epoll_create1(_flags: c_int) -> c_int, if true => { with(|os| os.open_descriptor()) }
    fn epoll_ctl(epoll: c_int, operation: c_int, fd: c_int, event: *mut epoll_event) -> c_int, if epoll >= FIRST_DESCRIPTOR => {
        // Tokio's socket for signals is real, and is never reported.
        with(|os| if operation == libc::EPOLL_CTL_DEL { os.unwatch(fd) } else { os.watch(epoll, fd, *event) });
        0
    }
    fn epoll_wait(epoll: c_int, to: *mut epoll_event, most: c_int, millis: c_int) -> c_int, if epoll >= FIRST_DESCRIPTOR => {
        let take = || with(|os| os.take_events(epoll, most as usize));
        let mut events = take();
        if events.is_empty() {
            block(Wait::Epoll(epoll), u64::try_from(millis).ok().map(|millis| millis * MILLISECOND));
            events = take();
        }
        put(&events, to) as _
    }
    fn poll(all: *mut pollfd, count: libc::nfds_t, millis: c_int) -> c_int, if true => {
        assert!(count == 1 && millis == 0 && (*all).fd >= FIRST_SOCKET, "only a look at one socket is simulated");
        // The bits are those of epoll.
        (*all).revents = with(|os| os.net.events((*all).fd)) as i16 & ((*all).events | libc::POLLERR | libc::POLLHUP);
        c_int::from((*all).revents != 0)
    }
}

// Sockets and names.
replace! {
    fn socket(domain: c_int, kind: c_int, _protocol: c_int) -> c_int, if true => {
        assert!(domain == libc::AF_INET && kind & 0xf == libc::SOCK_STREAM, "only TCP over IPv4 is simulated");
        with(|os| os.open_socket())
    }
    fn bind(fd: c_int, at: *const sockaddr_in, _len: socklen_t) -> c_int, if fd >= FIRST_SOCKET => {
        with(|os| os.net.bind(fd, from_c(&*at)));
        0
    }
    fn listen(fd: c_int, _backlog: c_int) -> c_int, if fd >= FIRST_SOCKET => {
        with(|os| os.net.listen(fd));
        0
    }
    fn accept4(fd: c_int, peer: *mut sockaddr_in, len: *mut socklen_t, _flags: c_int) -> c_int, if fd >= FIRST_SOCKET => {
        or_errno(with(|os| os.net.accept(fd)).inspect(|new| _ = getpeername(*new, peer, len)))
    }
    fn connect(fd: c_int, to: *const sockaddr_in, _len: socklen_t) -> c_int, if fd >= FIRST_SOCKET => {
        or_errno(with(|os| os.connect(fd, from_c(&*to))).map(|_| 0))
    }
    fn getsockname(fd: c_int, to: *mut sockaddr_in, len: *mut socklen_t) -> c_int, if fd >= FIRST_SOCKET => {
        put_sized(to_c(with(|os| os.net.own_address(fd))), to, len)
    }
    fn getpeername(fd: c_int, to: *mut sockaddr_in, len: *mut socklen_t) -> c_int, if fd >= FIRST_SOCKET => {
        or_errno(with(|os| os.net.peer_address(fd)).map(|peer| put_sized(to_c(peer), to, len)))
    }
    fn getsockopt(fd: c_int, level: c_int, name: c_int, to: *mut c_int, len: *mut socklen_t) -> c_int, if fd >= FIRST_SOCKET => {
        assert_eq!((level, name), (libc::SOL_SOCKET, libc::SO_ERROR), "no other option is simulated");
        put_sized(with(|os| os.net.take_error(fd)).unwrap_or(0), to, len)
    }
    fn setsockopt(fd: c_int, level: c_int, name: c_int, value: *const u32, _len: socklen_t) -> c_int, if fd >= FIRST_SOCKET => {
        if (level, name) == (libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT) {
            with(|os| os.net.set_user_timeout(fd, *value));
        }
        0
    }
    fn shutdown(fd: c_int, _how: c_int) -> c_int, if fd >= FIRST_SOCKET => {
        with(|os| os.shut_down(fd));
        0
    }
    fn read(fd: c_int, to: *mut u8, most: usize) -> isize, if fd >= FIRST_SOCKET => { recv(fd, to, most, 0) }
    fn recv(fd: c_int, to: *mut u8, most: usize, flags: c_int) -> isize, if fd >= FIRST_SOCKET => {
        assert_eq!(flags, 0, "no flag of recv is simulated");
        or_errno(with(|os| os.receive(fd, most)).map(|bytes| put(&bytes, to)))
    }
    fn write(fd: c_int, from: *const u8, len: usize) -> isize, if fd >= FIRST_DESCRIPTOR => {
        if fd >= FIRST_SOCKET {
            send(fd, from, len, 0)
        } else {
            with(|os| os.notify(fd));
            len as _
        }
    }
    fn send(fd: c_int, from: *const u8, len: usize, _flags: c_int) -> isize, if fd >= FIRST_SOCKET => {
        or_errno(with(|os| os.send(fd, slice::from_raw_parts(from, len))).map(|sent| sent as isize))
    }
    fn writev(fd: c_int, parts: *const iovec, count: c_int) -> isize, if fd >= FIRST_SOCKET => {
        let part = |of: &iovec| slice::from_raw_parts(of.iov_base.cast::<u8>(), of.iov_len);
        let bytes = Vec::from_iter(slice::from_raw_parts(parts, count as usize).iter().map(part)).concat();
        send(fd, bytes.as_ptr(), bytes.len(), 0)
    }
    fn sendmsg(fd: c_int, message: *const msghdr, _flags: c_int) -> isize, if fd >= FIRST_SOCKET => {
        writev(fd, (*message).msg_iov, (*message).msg_iovlen as _)
    }
    fn getaddrinfo(name: *const c_char, _port: *const c_char, _hints: *const addrinfo, to: *mut *mut addrinfo) -> c_int, if true => {
        let name = CStr::from_ptr(name).to_string_lossy();
        let machine: usize = name.strip_prefix("node-").and_then(|number| number.parse().ok()).expect("a node's name");
        let (found, took) = with(|os| (os.machines[machine].name_leads_to.unwrap_or(machine), os.net.lookup));
        // std puts the port in.
        let ai_addr = Box::into_raw(Box::new(to_c(address(found, 0)))).cast();
        let ai_addrlen = size_of::<sockaddr_in>() as _;
        to.write(Box::into_raw(Box::new(addrinfo { ai_family: libc::AF_INET, ai_addr, ai_addrlen, ..std::mem::zeroed() })));
        sleep(took.as_nanos() as _)
    }
    fn freeaddrinfo(_list: *mut addrinfo) -> (), if true => {}
}

/// `futex(2)`, as far as std and the engine use it.
///
/// # Safety
/// For a wait, `word` can be read, and `timeout` too unless it is null.
unsafe fn futex(
    word: *const u32,
    operation: c_int,
    value: u32,
    timeout: *const timespec,
) -> c_long {
    let wait = Wait::Futex(word.addr());
    let since = match operation & !libc::FUTEX_PRIVATE_FLAG {
        libc::FUTEX_WAIT => 0,
        libc::FUTEX_WAIT_BITSET => now(libc::CLOCK_MONOTONIC),
        libc::FUTEX_WAKE => {
            let (woken, yields) =
                with(|os| (os.wake(wait, value as usize), os.chance.u8(..8) == 0));
            // The woken thread may run before the one that woke it goes on.
            if woken > 0 && yields {
                sleep(0);
            }
            return woken as _;
        }
        _ => panic!("futex operation {operation} is not simulated"),
    };
    // SAFETY: this is a wait, and no other thread runs.
    let (found, timeout) = unsafe { (*word, timeout.as_ref()) };
    or_errno(if found != value {
        Err(libc::EAGAIN)
    } else if block(wait, timeout.map(|time| nanos(time).saturating_sub(since))) {
        Err(libc::ETIMEDOUT)
    } else {
        Ok(0)
    })
}

fn sleep(span: u64) -> c_int {
    block(Wait::Time, Some(span));
    0
}

fn now(clock: clockid_t) -> u64 {
    with(|os| match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => os.clock(true) + os.suspended,
        libc::CLOCK_BOOTTIME => os.clock(false) + os.suspended,
        _ => os.clock(false),
    })
}

fn nanos(time: &timespec) -> u64 {
    (time.tv_sec as u64).saturating_mul(SECOND).saturating_add(time.tv_nsec as u64)
}

fn or_errno<T: From<i8>>(result: Result<T, c_int>) -> T {
    result.unwrap_or_else(|error| {
        // SAFETY: glibc gives each thread an `errno` of its own.
        unsafe { libc::__errno_location().write(error) };
        T::from(-1)
    })
}

/// Gives the number of values.
///
/// # Safety
/// `to` has room for them.
unsafe fn put<T>(values: &[T], to: *mut T) -> isize {
    if !values.is_empty() {
        // SAFETY: the caller's.
        unsafe { to.copy_from_nonoverlapping(values.as_ptr(), values.len()) };
    }
    values.len() as _
}

/// # Safety
/// `to` and `len` can be written.
unsafe fn put_sized<T>(value: T, to: *mut T, len: *mut socklen_t) -> c_int {
    // SAFETY: the caller's.
    unsafe { (to.write(value), len.write(size_of::<T>() as _)) };
    0
}

fn from_c(address: &sockaddr_in) -> SocketAddrV4 {
    SocketAddrV4::new(u32::from_be(address.sin_addr.s_addr).into(), u16::from_be(address.sin_port))
}

fn to_c(address: SocketAddrV4) -> sockaddr_in {
    sockaddr_in {
        sin_family: libc::AF_INET as _,
        sin_port: address.port().to_be(),
        sin_addr: libc::in_addr { s_addr: address.ip().to_bits().to_be() },
        sin_zero: [0; 8],
    }
}

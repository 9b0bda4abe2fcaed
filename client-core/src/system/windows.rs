//! The Windows functions that the standard library lacks.

#![allow(unsafe_code, reason = "they have no safe wrappers")]

use std::ffi::c_void;
use std::os::windows::io::{AsRawHandle as _, AsRawSocket};
use std::ptr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use windows_link::link;

link!("kernel32.dll" "system" fn GetModuleHandleExW(flags: u32, name: *const u16, module: *mut *mut c_void) -> i32);
link!("kernel32.dll" "system" fn WaitForSingleObject(handle: *mut c_void, millis: u32) -> u32);
link!("ntdll.dll" "system" fn RtlDllShutdownInProgress() -> u8);
link!("ws2_32.dll" "system" fn WSAIoctl(
    socket: usize,
    code: u32,
    input: *const c_void,
    input_len: u32,
    output: *mut c_void,
    output_len: u32,
    written: *mut u32,
    overlapped: *mut c_void,
    completion: *const c_void
) -> i32);

/// Keeps the DLL that contains this code loaded until the process exits. Node.js unloads an addon with its worker,
/// and the JVM a library with its class loader, when a client thread may still be running.
pub(crate) fn pin_library() {
    const PIN: u32 = 1;
    const FROM_ADDRESS: u32 = 4;
    // Not a `Once`: the call takes the loader lock, which a second caller may hold.
    static IS_PINNED: AtomicBool = AtomicBool::new(false);
    if !IS_PINNED.load(Ordering::Acquire) {
        let mut module = ptr::null_mut();
        // SAFETY: with these flags, the name is any address in the module. `module` is valid for writes.
        unsafe { GetModuleHandleExW(PIN | FROM_ADDRESS, IS_PINNED.as_ptr().cast(), &raw mut module) };
        IS_PINNED.store(true, Ordering::Release);
    }
}

/// Whether `ExitProcess` has killed all other threads, and is running the destructors of DLLs. It costs no
/// system call.
pub(crate) fn is_exiting() -> bool {
    // SAFETY: the function has no preconditions.
    unsafe { RtlDllShutdownInProgress() != 0 }
}

/// Waits for the thread's function to return, and then briefly for its exit. The exit needs the loader lock, which a
/// caller in a C++ `thread_local` destructor holds. A process that exits during it can lose its buffered output.
#[allow(clippy::needless_pass_by_value, reason = "like `JoinHandle::join`")]
pub(crate) fn join(thread: JoinHandle<()>) {
    const EXIT_MILLIS: u32 = 250;
    const WAIT_TIMEOUT: u32 = 258;
    loop {
        let was_finished = thread.is_finished();
        // SAFETY: the handle is open.
        if unsafe { WaitForSingleObject(thread.as_raw_handle(), EXIT_MILLIS) } != WAIT_TIMEOUT || was_finished
        {
            return;
        }
    }
}

/// Makes a connection to a closed port fail immediately. By default, Windows retries for two seconds, which would
/// delay `localhost` if the server listens only on its second address. Only for loopback, which loses no packets.
pub(crate) fn disable_syn_retransmission(socket: &impl AsRawSocket) {
    const SIO_TCP_INITIAL_RTO: u32 = 0x9800_0011;
    const UNSPECIFIED_RTT: u16 = u16::MAX;
    const NO_SYN_RETRANSMISSIONS: u8 = 0xfe;
    #[repr(C)]
    struct Parameters(u16, u8);

    let Ok(socket) = usize::try_from(socket.as_raw_socket()) else { return };
    let (parameters, mut written, none) =
        (Parameters(UNSPECIFIED_RTT, NO_SYN_RETRANSMISSIONS), 0, ptr::null_mut());
    let input = (&raw const parameters).cast();
    // SAFETY: the input has four bytes, and the call is synchronous. A failure leaves the default.
    unsafe { WSAIoctl(socket, SIO_TCP_INITIAL_RTO, input, 4, none, 0, &raw mut written, none, none) };
}

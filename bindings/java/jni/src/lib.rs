//! The native library of the Java SDK: one JNI function over [`ticketing::bridge`], from bytes to bytes.
//!
//! It never looks up a class or calls Java, so it works under any class loader, and client threads never wait
//! for the garbage collector.

mod codec;

mod objects;

mod fencing;
mod requests;

mod operations;

use jni_sys::{JNIEnv, jbyteArray, jclass, jsize};
use ticketing::bridge::catch_panic;

use crate::codec::{Args, Reply};

/// Implements `Native.invoke`. The reply is `true` and the result, or `false` and the error.
///
/// # Safety
/// The caller is the JVM, and `request` is an array of at least `length` bytes.
#[allow(unsafe_code, reason = "JNI is a C interface")]
#[unsafe(no_mangle)]
pub unsafe extern "system" fn Java_io_github_ticketinglock_Native_invoke(
    env: *mut JNIEnv,
    _: jclass,
    request: jbyteArray,
    length: jsize,
) -> jbyteArray {
    // SAFETY: `env` is valid during the call, and every JVM has the functions of JNI 1.1.
    let jni = unsafe { &(**env).v1_1 };
    let mut bytes = vec![0_u8; usize::try_from(length).unwrap_or_default()];
    // SAFETY: both buffers have `length` bytes.
    unsafe { (jni.GetByteArrayRegion)(env, request, 0, length, bytes.as_mut_ptr().cast()) };

    let result = catch_panic(|| operations::run(&mut Args(&bytes), Reply::default().put(true)));
    let Reply(reply) =
        result.flatten().unwrap_or_else(|error| objects::put_error(Reply::default().put(false), &error));

    let length = jsize::try_from(reply.len()).unwrap_or(jsize::MAX);
    // SAFETY: both buffers have at least `length` bytes. If the allocation fails, the JVM throws on return.
    unsafe {
        let array = (jni.NewByteArray)(env, length);
        if !array.is_null() {
            (jni.SetByteArrayRegion)(env, array, 0, length, reply.as_ptr().cast());
        }
        array
    }
}

//! The libc functions. They convert arguments, call the model, and block.
//!
//! The safety contract of each function is that of its libc original. Variadic functions are defined with fixed
//! integer arguments, which 64-bit Linux passes in the same registers.

mod descriptors;
mod directories;
mod files;
mod intercept;
mod sockets;
mod system;
mod threads;

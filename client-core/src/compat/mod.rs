//! Items that exist only so that programs written for earlier releases keep compiling.

pub mod embed;

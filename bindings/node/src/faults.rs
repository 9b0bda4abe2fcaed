//! Fault injection for tests.

#![allow(clippy::panic, reason = "that is the mistake")]

use napi_derive::napi;
use ticketing::TicketError;

use crate::core::Core;

#[napi]
impl Core {
    /// Panics in a call from JavaScript.
    #[napi(catch_unwind)]
    pub fn panic_here(&self) {
        panic!("injected panic on the JavaScript thread");
    }

    /// Panics on the client thread during a call.
    #[napi(catch_unwind)]
    pub fn panic_there(&self, number: u32) -> napi::Result<()> {
        self.call(number, panics())
    }
}

async fn panics() -> Result<(), TicketError> {
    panic!("injected panic on the client thread");
}

//! Fault injection for tests.

#![allow(clippy::panic, reason = "the panic is the injected fault")]

use napi_derive::napi;

use crate::client::Core;

#[napi]
impl Core {
    /// Panics in a call from JavaScript.
    #[napi(catch_unwind)]
    pub fn panic_on_js_thread(&self) {
        panic!("injected panic on the JavaScript thread");
    }

    /// Panics on the client thread during a call.
    #[napi(catch_unwind)]
    pub fn panic_on_client_thread(&self, slot: f64) {
        self.submit(slot, |client, _| {
            Ok(client.inject(async { panic!("injected panic on the client thread") }))
        });
    }
}

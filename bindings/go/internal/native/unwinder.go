//go:build linux && !android

package native

// Rust needs an unwinder. GCC adds its own, but `zig cc` does so only for this flag.

// #cgo LDFLAGS: -lgcc_eh
import "C"

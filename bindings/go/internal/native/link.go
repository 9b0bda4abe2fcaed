package native

// Links the library that `make` copied here, or else an installed one. No shared library has this name, so the link
// is always static. cgo rejects `-l:FILE`, and Zig rejects the linker flags that would have the same effect.
//
// In a released module, scripts/release.sh replaces this file with one that selects a prebuilt library.

// #cgo LDFLAGS: -L${SRCDIR} -lticketing-static
import "C"

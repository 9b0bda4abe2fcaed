package native

// Links the library that `make` copied here, or else an installed one. In a released module, scripts/release.sh
// replaces this file with one that selects a prebuilt library.

// #cgo !darwin LDFLAGS: -L${SRCDIR} -l:libticketing.a
// #cgo darwin LDFLAGS: -L${SRCDIR} -lticketing
import "C"

//go:build !cgo && !unix && !windows

package native

// Enabling cgo would not help here. With cgo, require_library.h prints the same message.
var _ int = "the Ticketing client does not support this operating system: build for Linux, macOS or Windows"

//go:build !unix && !windows

package native

import "runtime"

// Enabling cgo would not help here. The compiler prints only the start of this value, so the platform comes first.
var _ int = runtime.GOOS + "/" + runtime.GOARCH + " is not supported by the Ticketing client: build for Linux, macOS or Windows"

package native

// #include <ticketing.h>
import "C"

import "fmt"

// CheckVersion fails if the linker found a library of another version than the header, which the compiler checks.
func CheckVersion() error {
	if linked := C.GoString(C.ticketing_version()); linked != C.TICKETING_VERSION {
		return fmt.Errorf("the linked library has version %s, but the Go module needs %s: "+
			"install that version of libticketing-static.a, and run `go build -a`", linked, C.TICKETING_VERSION)
	}
	return nil
}

package native

// #include <ticketing.h>
import "C"

import "unsafe"

// FenceStep returns the next step of a fence check. The request and the result are JSON; see ticketing.h.
// status is empty on success, and otherwise as named by ticketing_status_name.
func FenceStep(request []byte) (result []byte, status string) {
	return readResult(request, func(buffer *C.char, size C.size_t, length *C.size_t) C.int {
		return C.ticketing_fence_step(chars(request), C.size_t(len(request)), buffer, size, length)
	})
}

// FenceSchema is like FenceStep, but the only step is the statement that creates the fence table.
func FenceSchema(request []byte) (result []byte, status string) {
	return readResult(request, func(buffer *C.char, size C.size_t, length *C.size_t) C.int {
		return C.ticketing_fence_schema(chars(request), C.size_t(len(request)), buffer, size, length)
	})
}

func readResult(request []byte, write func(buffer *C.char, size C.size_t, length *C.size_t) C.int) ([]byte, string) {
	defer leave(enter())
	// A second attempt repeats the work, so the initial size fits every statement and the locks in its parameters.
	for length := C.size_t(2048 + 2*len(request)); ; {
		buffer := make([]byte, length+1)
		switch status := write(chars(buffer), C.size_t(len(buffer)), &length); status {
		case C.TICKETING_OK:
			return buffer[:length], ""
		case C.TICKETING_BUFFER_TOO_SMALL:
		default:
			return nil, C.GoString(C.ticketing_status_name(status))
		}
	}
}

func chars(bytes []byte) *C.char { return (*C.char)(unsafe.Pointer(unsafe.SliceData(bytes))) }

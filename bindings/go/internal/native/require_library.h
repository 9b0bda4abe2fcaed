/* Included before every file of this package, so that an unusable library is the first error. */

#include <limits.h> /* defines __GLIBC__ */

#define TICKETING_GO_VERSION "0.10.0"

#if defined(TICKETING_GO_GLIBC) && !defined(__GLIBC__)
#error "the C compiler does not use glibc: add `-tags musl` to select the Ticketing library for musl"
#elif defined(TICKETING_GO_MUSL) && defined(__GLIBC__)
#error "`-tags musl` selects the Ticketing library for musl, but the C compiler uses glibc: remove the tag, or see docs/sdks/go.md#cross-compiling"
#elif !__has_include(<ticketing.h>)
#error "the Ticketing library is missing: run `go get` with a released version, or `make -C bindings/go` in a clone; see docs/sdks/go.md"
#else
#include <ticketing.h>
_Static_assert(__builtin_strcmp(TICKETING_VERSION, TICKETING_GO_VERSION) == 0,
               "the Ticketing library has version " TICKETING_VERSION ", but the Go module needs " TICKETING_GO_VERSION
               ": run `make -C bindings/go` again, or install that version of the C library");
#endif

/* Included before every file of this package, so that a missing library is the first error. */
#if !__has_include(<ticketing.h>)
#error "the Ticketing library is missing: run `make -C bindings/go` or `make -C bindings/c install` in a clone; see docs/go.md"
#endif

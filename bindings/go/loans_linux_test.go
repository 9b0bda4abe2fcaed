package ticketing_test

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

var watchedDescriptor = regexp.MustCompile(`(?m)^tfd: +(\d+)`)

// watchedBy returns the descriptors in an epoll instance, or none for any other file.
func watchedBy(descriptor string) (watched []string) {
	info, _ := os.ReadFile(filepath.Join("/proc/self/fdinfo", descriptor))
	for _, match := range watchedDescriptor.FindAllSubmatch(info, -1) {
		watched = append(watched, string(match[1]))
	}
	return watched
}

// hasLoan reports whether Go's poller watches a queue that has a socket in addition to its own descriptor. It sees the
// clients of all tests, so its test cannot be parallel.
func hasLoan() bool {
	for _, entry := range must(os.ReadDir("/proc/self/fdinfo")) {
		for _, nested := range watchedBy(entry.Name()) {
			if len(watchedBy(nested)) > 1 {
				return true
			}
		}
	}
	return false
}

func TestReaderThatStarvesDuringALoanLosesNoLock(t *testing.T) {
	broker := ticketingtest.Start(t).Connect(t)
	expect(t, broker.Hold(t.Context(), "renewed", func(ctx context.Context, _ *ticketing.Ticket) error {
		var callers sync.WaitGroup
		busy, stop := context.WithCancel(ctx)
		for caller := range 16 {
			callers.Go(func() {
				for busy.Err() == nil {
					if err := broker.Hold(ctx, strconv.Itoa(caller), func(context.Context, *ticketing.Ticket) error { return nil }); err != nil {
						t.Error(err)
					}
				}
			})
		}
		eventually(t, "a session is lent", hasLoan)
		// Each of these gets a time slice of 10 ms, so the reader waits for longer than the lease.
		until := time.Now().Add(2 * time.Second)
		for range 200 * runtime.GOMAXPROCS(0) {
			callers.Go(func() {
				for time.Now().Before(until) {
					runtime.KeepAlive(until)
				}
			})
		}
		stop()
		callers.Wait()
		eventually(t, "the loan has lapsed", func() bool { return !hasLoan() })
		return nil
	}, ticketing.Lease(time.Second)), nil)
}

package ticketing_test

import (
	"bytes"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

// Long enough that no wait or lease expires during a test, so that a leak cannot resolve itself.
var (
	longWait  = ticketing.Wait(255 * time.Second)
	longLease = ticketing.Lease(250 * time.Second)
)

// TestMain starts the server for the examples. Each test starts its own.
func TestMain(m *testing.M) {
	if address := os.Getenv(childServerVariable); address != "" {
		exitWithWaiters(address)
		return
	}
	server, err := ticketingtest.StartServer()
	if err != nil {
		log.Fatal(err)
	}
	defer server.Stop()
	os.Setenv("TICKETING_SERVERS", server.Address)
	// Tests count descriptors. In a workspace build, tokio's signal driver keeps a socket pair from the first client on.
	must(ticketing.Connect(server.Address)).Close()
	m.Run()
}

// must is for calls that set up a test.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// expect fails the test unless err matches target, which may be nil, and its message contains the words.
func expect(t *testing.T, err, target error, words ...string) {
	t.Helper()
	if !errors.Is(err, target) {
		t.Fatalf("got error %v, want %v", err, target)
	}
	for _, word := range words {
		if !strings.Contains(fmt.Sprint(err), word) {
			t.Fatalf("error %q does not contain %q", err, word)
		}
	}
}

func eventually(t *testing.T, description string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", description)
		}
	}
}

// logBuffer collects log records as text.
type logBuffer struct {
	mu     sync.Mutex
	buffer bytes.Buffer
}

// captureLogs replaces the logger of the process, so its test cannot be parallel.
func captureLogs(t *testing.T) *logBuffer {
	logs := new(logBuffer)
	ticketing.SetLogger(slog.New(slog.NewTextHandler(logs, nil)))
	t.Cleanup(func() { ticketing.SetLogger(nil) })
	return logs
}

func (l *logBuffer) Write(text []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buffer.Write(text)
}

func (l *logBuffer) contains(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.buffer.String(), text)
}

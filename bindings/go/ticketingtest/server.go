// Package ticketingtest starts real Ticketing servers for tests.
//
// It runs the program in TICKETING_SERVER_BIN, or else ticketing-server from PATH. A server stores its state in
// memory, listens on an ephemeral loopback port, and exits when the test process does, even after a crash.
// It does not inherit TICKETING_* environment variables.
package ticketingtest

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

// startupTimeout allows for a loaded machine. Startup normally takes a few milliseconds.
const startupTimeout = time.Minute

// listening matches the server's log record in both the text and the JSON format.
var listening = regexp.MustCompile(`listening\W+client\W+([\d.:]+)`)

// Server is a running ticketing-server process.
type Server struct {
	// Address is the listen address, "127.0.0.1:PORT", to pass to [ticketing.Connect].
	Address string

	stop func()
}

// Start starts a server that stops when the test ends. It fails the test if [StartServer] fails.
func Start(t testing.TB, flags ...string) *Server {
	t.Helper()
	server, err := StartServer(flags...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Stop)
	return server
}

// StartServer starts a server with additional flags, and waits until it is listening. Use it in TestMain, and call
// [Server.Stop] when done. The address is read from the log, so the flags must not set a log level above info.
func StartServer(flags ...string) (*Server, error) {
	program := cmp.Or(os.Getenv("TICKETING_SERVER_BIN"), "ticketing-server")
	command := exec.Command(program, append([]string{"--listen", "127.0.0.1:0", "--end-with-stdin"}, flags...)...)
	// Settings for production servers must not affect a test.
	command.Env = slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, "TICKETING_") })
	command.Env = append(command.Env, "TICKETING_LOG_LEVEL=info")
	stderr, err := start(command)
	if err != nil {
		return nil, fmt.Errorf("cannot start the server: %w; install ticketing-server on PATH, or set TICKETING_SERVER_BIN", err)
	}
	// The server tolerates a closed stderr.
	defer stderr.Close()
	server := &Server{stop: sync.OnceFunc(func() {
		// Neither error matters: the process has exited, or was killed.
		_ = command.Process.Kill()
		_ = command.Wait()
	})}
	defer time.AfterFunc(startupTimeout, server.Stop).Stop()

	var log strings.Builder
	for lines := bufio.NewScanner(stderr); lines.Scan(); fmt.Fprintln(&log, lines.Text()) {
		if match := listening.FindStringSubmatch(lines.Text()); match != nil {
			server.Address = match[1]
			return server, nil
		}
	}
	server.Stop()
	return nil, fmt.Errorf("%s exited or did not log its address within %v; stderr:\n%s", program, startupTimeout, &log)
}

// start runs the command with a standard input that stays open until Wait, and returns its standard error.
func start(command *exec.Cmd) (io.ReadCloser, error) {
	if _, err := command.StdinPipe(); err != nil {
		return nil, err
	}
	stderr, err := command.StderrPipe()
	if err != nil {
		return nil, err
	}
	return stderr, command.Start()
}

// Connect returns a connected client that is closed when the test ends. It fails the test on an error.
func (s *Server) Connect(t testing.TB, options ...ticketing.Option) *ticketing.Broker {
	t.Helper()
	if s == nil {
		t.Fatal("the Server is nil: check the error of StartServer")
		return nil
	}
	broker, err := ticketing.Connect(s.Address, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { broker.Close() })
	if err := broker.WaitReady(t.Context(), startupTimeout); err != nil {
		t.Fatal(err)
	}
	return broker
}

// Stop kills the server and waits for it to exit. It is idempotent.
func (s *Server) Stop() {
	if s != nil && s.stop != nil {
		s.stop()
	}
}

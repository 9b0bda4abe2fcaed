package ticketingtest_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

func TestServerIgnoresProductionSettings(t *testing.T) {
	t.Setenv("TICKETING_CLIENT_SECRET", "a secret of 16+ bytes")
	t.Setenv("TICKETING_MAX_HOLD", "invalid")
	ticketingtest.Start(t).Connect(t)
}

func TestFailedStartReportsTheServerLog(t *testing.T) {
	_, err := ticketingtest.StartServer("--no-such-flag")
	if err == nil || !strings.Contains(err.Error(), "--no-such-flag") {
		t.Fatal(err)
	}
}

func TestMissingServerNamesTheRemedy(t *testing.T) {
	t.Setenv("TICKETING_SERVER_BIN", filepath.Join(t.TempDir(), "missing"))
	_, err := ticketingtest.StartServer()
	if err == nil || !strings.Contains(err.Error(), "set TICKETING_SERVER_BIN") {
		t.Fatal(err)
	}
}

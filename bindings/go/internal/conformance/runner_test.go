// Package conformance runs the scenarios of tests/sdk/conformance. CONFORMANCE_ONLY selects the cases whose name contains it.
package conformance

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

const (
	scenarios = "../../../../tests/sdk/conformance/scenarios"

	// concurrency is the number of concurrent cases. Cases spend most of their time waiting.
	concurrency = 32
)

// built is Cargo's output directory.
var built = filepath.Dir(os.Getenv("TICKETING_SERVER_BIN"))

type verdict struct {
	Case   string   `json:"case"`
	End    string   `json:"end"`
	Why    string   `json:"why,omitempty"`
	Record []string `json:"record,omitempty"`
}

func scriptedServer(arguments ...string) *exec.Cmd {
	command := exec.Command(filepath.Join(built, "ticketing-scripted-server"), arguments...)
	command.Stderr = os.Stderr
	return command
}

func TestConformance(t *testing.T) {
	if os.Getenv("TICKETING_SERVER_BIN") == "" {
		t.Fatal("set TICKETING_SERVER_BIN to the ticketing-server in Cargo's output directory")
	}
	ticketing.SetLogger(slog.New(logHandler{slog.DiscardHandler}))
	list, err := scriptedServer("list", scenarios).Output()
	if err != nil {
		t.Fatal(err)
	}
	cases := slices.DeleteFunc(strings.Split(strings.TrimSpace(string(list)), "\n"), func(name string) bool {
		return !strings.Contains(name, os.Getenv("CONFORMANCE_ONLY"))
	})

	verdicts := make([]verdict, len(cases))
	running := make(chan struct{}, concurrency)
	var group sync.WaitGroup
	for i, name := range cases {
		running <- struct{}{}
		group.Go(func() {
			defer func() { <-running }()
			var err error
			if verdicts[i], err = play(name); err != nil {
				verdicts[i] = verdict{End: "failed", Why: "no verdict: " + err.Error()}
			}
		})
	}
	group.Wait()

	var lines bytes.Buffer
	for i, v := range verdicts {
		if v.End == "failed" {
			t.Errorf("%s: %s\n%s", cases[i], v.Why, strings.Join(v.Record, "\n"))
		}
		json.NewEncoder(&lines).Encode(verdict{Case: cases[i], End: v.End, Why: v.Why})
	}
	results := filepath.Join(built, "..", "conformance", "go.jsonl")
	if err := os.MkdirAll(filepath.Dir(results), 0o777); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(results, lines.Bytes(), 0o666); err != nil {
		t.Fatal(err)
	}
	report, err := scriptedServer("report", results).Output()
	t.Logf("%s", report)
	if err != nil {
		t.Error(err)
	}
}

// play runs one case.
func play(name string) (verdict, error) {
	server := scriptedServer("play", scenarios, name)
	stdin, err := server.StdinPipe()
	if err != nil {
		return verdict{}, err
	}
	stdout, err := server.StdoutPipe()
	if err != nil {
		return verdict{}, err
	}
	if err := server.Start(); err != nil {
		return verdict{}, err
	}
	defer server.Wait()
	defer server.Process.Kill()

	s := newSession()
	defer s.close()
	for lines := json.NewDecoder(stdout); ; {
		var line struct {
			call
			verdict
		}
		if err := lines.Decode(&line); err != nil || line.End != "" {
			return line.verdict, err
		}
		start := time.Now()
		s.start(line.call, func(o outcome) {
			o["id"], o["elapsed_ms"] = line.ID, milliseconds(time.Since(start))
			// The write fails if the server has already sent its verdict.
			_ = json.NewEncoder(stdin).Encode(o)
		})
	}
}

package linearizability

import (
	"cmp"
	"os"
	"slices"
	"testing"

	"github.com/anishathalye/porcupine"
)

func TestHistoryUnderLeaderFailures(t *testing.T) {
	cluster := startCluster(t)
	cluster.awaitReady()
	workload := startWorkload(t, cluster.addresses)
	for range 2 {
		workload.awaitProgress()
		cluster.killLeader()
		workload.awaitProgress()
		cluster.awaitReady()
		cluster.pauseLeader(workload.awaitProgress)
		cluster.awaitReady()
	}
	workload.awaitProgress()
	workload.stop()

	history := workload.history
	t.Logf("seed %d: %d operations, errors: %#v", seed, len(history), workload.errors)
	if result, info := check(history); result != porcupine.Ok {
		t.Fatalf("result: %s; visualization: %s", result, visualize(t, info))
	}

	for name, corrupt := range map[string]func(history []operation, earlier, later operation) []operation{
		"two holders": func(history []operation, earlier, _ operation) []operation {
			return slices.DeleteFunc(history, func(o operation) bool { return o.token == earlier.token && o.kind != granted })
		},
		"repeated token": func(history []operation, earlier, later operation) []operation {
			for i := range history {
				if history[i].token == later.token {
					history[i].token = earlier.token
				}
			}
			return history
		},
	} {
		t.Run("corruption is detected: "+name, func(t *testing.T) {
			earlier, later := lastHandOff(t, history)
			if result, _ := check(corrupt(slices.Clone(history), earlier, later)); result != porcupine.Illegal {
				t.Fatalf("result: %s", result)
			}
		})
	}
}

// lastHandOff returns two consecutive grants of one key. The later one is legal only because of a release.
func lastHandOff(t *testing.T, history []operation) (earlier, later operation) {
	grants := slices.DeleteFunc(slices.Clone(history), func(o operation) bool { return o.kind != granted || o.key != 0 })
	slices.SortFunc(grants, func(a, b operation) int { return cmp.Compare(a.token, b.token) })
	for i := len(grants) - 1; i > 0; i-- {
		if grants[i].end < grants[i-1].expiry {
			return grants[i-1], grants[i]
		}
	}
	t.Fatal("the history has no hand-off")
	return earlier, later
}

// visualize writes Porcupine's interactive page to a file that outlives the test, and returns its path.
func visualize(t *testing.T, info porcupine.LinearizationInfo) string {
	file, err := os.CreateTemp("", "ticketing-history-*.html")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if err := porcupine.Visualize(model, info, file); err != nil {
		t.Error(err)
	}
	return file.Name()
}

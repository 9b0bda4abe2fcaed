package ticketinggocron

import (
	"maps"
	"runtime"
	"strings"
	"sync"
	"time"
)

const (
	// jobFrame is the function that calls IsLeader and then the job. It is private to gocron: if a release renames it,
	// no job appears to be running, and TestDistributedElectorResignsOnlyAfterItsJobs fails.
	jobFrame = "gocron/v2.(*executor).runJob("

	// A stack dump stops the world, so polling backs off, and pruning is rare.
	minPollInterval = 50 * time.Millisecond
	maxPollInterval = time.Second
	runsPerPrune    = 1 << 16
)

// jobGoroutines detects the end of jobs, which gocron does not report to an elector. Letting the lease expire instead
// would delay every handover, and still not cover a job that outlasts the lease.
type jobGoroutines struct {
	mu   sync.Mutex
	ids  map[string]struct{}
	runs uint
}

// addCurrent records that the calling goroutine is about to run a job.
func (g *jobGoroutines) addCurrent() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ids == nil {
		g.ids = make(map[string]struct{})
	}
	var header [32]byte
	g.ids[goroutineID(string(header[:runtime.Stack(header[:], false)]))] = struct{}{}
	if g.runs++; g.runs%runsPerPrune == 0 {
		g.prune()
	}
}

func (g *jobGoroutines) anyRunning() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.ids) > 0 {
		g.prune()
	}
	return len(g.ids) > 0
}

// prune removes the goroutines that have exited or are idle workers.
func (g *jobGoroutines) prune() {
	isRunning := make(map[string]bool)
	for stack := range strings.SplitSeq(allStacks(), "\n\n") {
		if strings.Contains(stack, jobFrame) {
			isRunning[goroutineID(stack)] = true
		}
	}
	maps.DeleteFunc(g.ids, func(id string, _ struct{}) bool { return !isRunning[id] })
}

func allStacks() string {
	for size := runtime.NumGoroutine() << 11; ; size *= 2 {
		buffer := make([]byte, size)
		if n := runtime.Stack(buffer, true); n < size {
			return string(buffer[:n])
		}
	}
}

func goroutineID(stack string) string {
	id, _, _ := strings.Cut(strings.TrimPrefix(stack, "goroutine "), " ")
	return id
}

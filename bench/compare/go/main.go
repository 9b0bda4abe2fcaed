// Goroutines acquire and release locks through one client. `worker.py` describes the interface.
//
//	echo 64 4 1 | compare-worker ticketing 127.0.0.1:5225
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// A key is one lock and its observations.
type key struct {
	name              string
	arrivals, holders atomic.Int64

	mu sync.Mutex
	// In grant order: the arrival number, and the wait in microseconds.
	served [][2]int64
}

// visit reports whether the task was the only holder.
func (k *key) visit(c client) (isExclusive bool) {
	arrival, start := k.arrivals.Add(1)-1, time.Now()
	c.hold(k.name, func() {
		wait := time.Since(start)
		isExclusive = k.holders.Add(1) == 1
		k.mu.Lock()
		k.served = append(k.served, [2]int64{arrival, wait.Microseconds()})
		k.mu.Unlock()
		// Yield, so that another task would enter if the lock allowed it.
		runtime.Gosched()
		k.holders.Add(-1)
	})
	return isExclusive
}

// measure distributes the tasks over the keys and cycles for secs seconds.
func measure(c client, tasks, keyCount int, secs float64) map[string]any {
	keys := make([]key, keyCount)
	for i := range keys {
		keys[i].name, keys[i].served = fmt.Sprintf("compare-%d-%d", time.Now().UnixNano(), i), [][2]int64{}
	}
	end := time.Now().Add(time.Duration(secs * float64(time.Second)))
	var cycles, violations atomic.Int64
	var workers sync.WaitGroup
	for task := range tasks {
		workers.Go(func() {
			// Every task visits once, even on a machine that is too busy to start it in time.
			for {
				if !keys[task%keyCount].visit(c) {
					violations.Add(1)
				}
				if time.Now().After(end) {
					return
				}
				cycles.Add(1)
			}
		})
	}
	workers.Wait()
	served := make([][][2]int64, keyCount)
	for i := range keys {
		served[i] = keys[i].served
	}
	return map[string]any{"versions": c.versions, "cycles_per_sec": float64(cycles.Load()) / secs, "served": served, "violations": violations.Load()}
}

func main() {
	maxTasks := flag.Int("tasks", 64, "maximum number of concurrent tasks")
	trace := flag.String("trace", "", "run the workload of packet_loss.go instead, and write its events to this file")
	pin := flag.Bool("pin", false, "with --trace, connect etcd's clients only to the leader")
	if len(os.Args) < 3 || clients[os.Args[1]] == nil || flag.CommandLine.Parse(os.Args[3:]) != nil || *maxTasks < 1 {
		log.Fatal("usage: compare-worker CLIENT ADDRESS [--tasks N] [--trace FILE [--pin]]")
	}
	if *trace != "" {
		holdThroughLoss(os.Args[1], os.Args[2], *trace, *pin)
		return
	}
	c := clients[os.Args[1]](os.Args[2], *maxTasks)
	// The first lock may have to connect.
	c.hold("compare-warm-up", func() {})
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var tasks, keys int
		var secs float64
		_, err := fmt.Sscan(lines.Text(), &tasks, &keys, &secs)
		check(err)
		check(json.NewEncoder(os.Stdout).Encode(measure(c, tasks, keys, secs)))
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

package linearizability

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// timeout bounds every wait. It is generous, because the machine may be busy.
const timeout = 2 * time.Minute

// A cluster is a running `ticketing-server dev`, which restarts any node that exits.
type cluster struct {
	t *testing.T
	// The client addresses, separated by commas.
	addresses string
	// Admin addresses by node name.
	admins map[string]string
	// Process IDs by node name.
	pids sync.Map
}

func startCluster(t *testing.T) *cluster {
	program := os.Getenv("TICKETING_SERVER_BIN")
	if program == "" {
		program = "ticketing-server"
	}
	dev := exec.Command(program, "dev", "--json", "--dir", t.TempDir())
	dev.Stderr = os.Stderr
	dev.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	output, err := dev.StdoutPipe()
	if err == nil {
		err = dev.Start()
	}
	if err != nil {
		t.Fatalf("cannot start the cluster; set TICKETING_SERVER_BIN: %v", err)
	}
	t.Cleanup(func() {
		_ = dev.Process.Signal(syscall.SIGTERM)
		_ = dev.Wait()
	})

	c := &cluster{t: t, admins: map[string]string{}}
	var state struct {
		Nodes []struct {
			Name, Client, Admin string
			PID                 int
		}
	}
	states := json.NewDecoder(output)
	if err := states.Decode(&state); err != nil {
		t.Fatalf("the cluster did not start: %v", err)
	}
	var clients []string
	for _, node := range state.Nodes {
		clients, c.admins[node.Name] = append(clients, node.Client), node.Admin
		c.pids.Store(node.Name, node.PID)
	}
	c.addresses = strings.Join(clients, ",")
	go func() {
		for states.Decode(&state) == nil {
			for _, node := range state.Nodes {
				c.pids.Store(node.Name, node.PID)
			}
		}
	}()
	return c
}

// killLeader returns when the leader's process has been restarted.
func (c *cluster) killLeader() {
	name := c.awaitLeader("")
	pid := c.pid(name)
	c.signal(pid, syscall.SIGKILL)
	await(c.t, "the killed node restarts", func() bool { return c.pid(name) != pid })
}

// pauseLeader stops the leader until it has a successor and whilePaused has returned.
func (c *cluster) pauseLeader(whilePaused func()) {
	name := c.awaitLeader("")
	c.signal(c.pid(name), syscall.SIGSTOP)
	defer c.signal(c.pid(name), syscall.SIGCONT)
	c.awaitLeader(name)
	whilePaused()
}

// awaitReady waits until every node is a voter. A second crash before that would lose the cluster.
func (c *cluster) awaitReady() {
	for name := range c.admins {
		await(c.t, "node "+name+" is ready", func() bool { return c.get(name, "/readyz") != nil })
	}
}

func (c *cluster) awaitLeader(except string) (name string) {
	await(c.t, "a leader is elected", func() bool {
		for name = range c.admins {
			var status struct{ Cluster struct{ Serving bool } }
			if name != except && json.Unmarshal(c.get(name, "/status"), &status) == nil && status.Cluster.Serving {
				return true
			}
		}
		return false
	})
	return name
}

// get returns the body of a node's admin page, or nil unless the status is 200.
func (c *cluster) get(name, path string) []byte {
	client := http.Client{Timeout: 5 * time.Second}
	response, err := client.Get("http://" + c.admins[name] + path)
	if err != nil {
		return nil
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return nil
	}
	return body
}

func (c *cluster) pid(name string) int {
	pid, _ := c.pids.Load(name)
	return pid.(int)
}

func (c *cluster) signal(pid int, signal syscall.Signal) {
	if err := syscall.Kill(pid, signal); err != nil {
		c.t.Fatalf("cannot signal process %d: %v", pid, err)
	}
}

func await(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(timeout); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

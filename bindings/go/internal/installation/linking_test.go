package installation

import (
	"debug/elf"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// Any other symbol could collide with a second Rust library, or with another copy of a C dependency.
func TestLibraryExportsOnlyItsAPI(t *testing.T) {
	member := must(exec.Command("ar", "p", "../native/libticketing-static.a").Output())
	for _, symbol := range must(must(elf.NewFile(strings.NewReader(string(member)))).Symbols()) {
		isExported := elf.ST_BIND(symbol.Info) != elf.STB_LOCAL && symbol.Section != elf.SHN_UNDEF
		if isExported && !strings.HasPrefix(symbol.Name, "ticketing_") {
			t.Fatalf("the library exports %s", symbol.Name)
		}
	}
}

func TestLibraryOfAnotherVersion(t *testing.T) {
	p := newProject(t)
	p.run(commands(t).clone + `cd CLONE/bindings/go/internal/native
		objcopy --weaken-symbol ticketing_version libticketing-static.a`)
	p.expectError(`printf 'package main\n// const char *ticketing_version(void) { return "0.0.1"; }\nimport "C"' > old.go
		go run .`, "the linked library has version 0.0.1, but the Go module needs")
	// An old header also lacks most declarations.
	p.expectError(`echo '#define TICKETING_VERSION "0.0.1"' > CLONE/bindings/go/internal/native/ticketing.h
		go build`, "the Ticketing library has version 0.0.1, but the Go module needs")
}

// expectLockInEmptyRoot runs ./program without /dev, /proc and /etc.
func (p *project) expectLockInEmptyRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("chroot requires root")
	}
	program := exec.CommandContext(t.Context(), "/program")
	program.Env = []string{"TICKETING_SERVERS=" + p.address}
	program.Dir, program.SysProcAttr = "/", &syscall.SysProcAttr{Chroot: p.directory}
	if output, err := program.CombinedOutput(); err != nil || !strings.Contains(string(output), "acquired, token") {
		t.Errorf("%v:\n%s", err, output)
	}
}

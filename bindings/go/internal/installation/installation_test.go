// Package installation follows docs/sdks/go.md and CONTRIBUTING.md in new modules outside the repository.
package installation

import (
	"debug/elf"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

const repository = "../../../.."

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func goEnv(name string) string {
	return strings.TrimSpace(string(must(exec.Command("go", "env", name).Output())))
}

// blocks returns the code blocks in this language, from the guide and the Go section of CONTRIBUTING.md.
func blocks(language string) []string {
	_, building, _ := strings.Cut(string(must(os.ReadFile(repository+"/CONTRIBUTING.md"))), "\n### Go\n")
	building, _, _ = strings.Cut(building, "\n##")
	page := string(must(os.ReadFile(repository+"/docs/sdks/go.md"))) + building
	var found []string
	for _, match := range regexp.MustCompile("(?ms)^```"+language+"\n(.*?)^```").FindAllStringSubmatch(page, -1) {
		found = append(found, match[1])
	}
	return found
}

// The examples are run by the tests of the main package, and the fenced one by the driver tests.
func TestSnippetsComeFromTheExamples(t *testing.T) {
	words := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	examples := words(string(must(os.ReadFile("../../example_test.go"))))
	examples += words(string(must(os.ReadFile("../../fencing/drivertest/example_test.go"))))
	for _, snippet := range blocks("go")[1:] {
		if !strings.Contains(examples, words(snippet)) {
			t.Errorf("example_test.go does not contain:\n%s", snippet)
		}
	}
}

// project is a new module with the quick start program, an empty home directory and an unbuilt clone.
type project struct {
	*testing.T
	directory, clone, address string
	environment               []string
}

func newProject(t *testing.T) *project {
	t.Parallel()
	if os.Getenv("TICKETING_SERVER_BIN") == "" {
		t.Fatal("set TICKETING_SERVER_BIN to the ticketing-server in Cargo's output directory")
	}
	p := &project{T: t, directory: t.TempDir(), clone: t.TempDir(), address: ticketingtest.Start(t).Address}
	p.environment = []string{
		"PATH=" + os.Getenv("PATH"),
		"HOME=" + t.TempDir(),
		// Compiling the standard library or the Rust client again would take minutes.
		"GOCACHE=" + goEnv("GOCACHE"),
		"CGO_CFLAGS=" + os.Getenv("CGO_CFLAGS"),
		"MAKEFLAGS=LIBS=" + filepath.Dir(os.Getenv("TICKETING_SERVER_BIN")),
		"GOFLAGS=-modcacherw",
		"GOTOOLCHAIN=local",
		// The repository URL leads to the clone, and no other source is available.
		"GOPROXY=off",
		"GOPRIVATE=github.com/ticketing-lock",
		"GIT_ALLOW_PROTOCOL=file",
		"GIT_CONFIG_COUNT=1",
		"GIT_CONFIG_KEY_0=url.file://" + p.clone + ".insteadOf",
		"GIT_CONFIG_VALUE_0=https://github.com/ticketing-lock/ticketing",
		"REPOSITORY=" + must(filepath.Abs(repository)),
	}
	p.run(`
		go telemetry off
		go mod init example.com/program
		cd CLONE
		tar -c -C "$REPOSITORY" --exclude libticketing-static.a LICENSE bindings/c bindings/go | tar -x
		make -C bindings/go clean
		git init --quiet
		git add .
		git -c user.name=test -c user.email=test@example.com commit --quiet --message test`)
	if err := os.WriteFile(filepath.Join(p.directory, "main.go"), []byte(blocks("go")[0]), 0o666); err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *project) try(script string) (string, error) {
	shell := exec.CommandContext(p.Context(), "sh", "-ec", strings.ReplaceAll(script, "CLONE", p.clone))
	shell.Dir, shell.Env = p.directory, p.environment
	output, err := shell.CombinedOutput()
	return string(output), err
}

func (p *project) run(script string) string {
	p.Helper()
	output, err := p.try(script)
	if err != nil {
		p.Fatalf("%s\n%v:\n%s", script, err, output)
	}
	return output
}

// expectLock runs a script that builds ./program, and then runs that. It returns the libraries that the program loads.
func (p *project) expectLock(script string) []string {
	p.Helper()
	if output := p.run(script + "\nenv -i TICKETING_SERVERS=" + p.address + " ./program"); !strings.Contains(output, "acquired, token") {
		p.Fatalf("%s\nunexpected output:\n%s", script, output)
	}
	program := must(elf.Open(filepath.Join(p.directory, "program")))
	defer program.Close()
	return must(program.ImportedLibraries())
}

func (p *project) expectError(script, message string) {
	p.Helper()
	if output, err := p.try(script); err == nil || !strings.Contains(output, message) || strings.Contains(output, "undefined") {
		p.Errorf("%s\nwant only an error with %q, got %v:\n%s", script, message, err, output)
	}
}

// scripts are the shell blocks of the pages.
type scripts struct{ release, clone, tarball, git, static string }

func commands(t *testing.T) scripts {
	found := blocks("sh")
	if len(found) != 6 {
		t.Fatalf("the pages have %d shell blocks, and the tests run 6", len(found))
	}
	// The second block needs Zig and the library for musl, so tests/release/manual/musl.sh runs it.
	return scripts{found[0], found[2], found[3], found[4], found[5]}
}

func TestInstallation(t *testing.T) {
	t.Parallel()
	page := commands(t)

	t.Run("clone and vendor", func(t *testing.T) {
		p := newProject(t)
		p.run(page.clone)
		// A vendored ignore file could keep the library out of the user's repository.
		libraries := p.expectLock(`go mod vendor; rm -r CLONE/bindings; test -z "$(find vendor -name .gitignore)"; go build`)
		libc := regexp.MustCompile(`^(ld-linux.*|lib(c|dl|m|pthread|resolv|rt|util))\.so`)
		if slices.ContainsFunc(libraries, func(name string) bool { return !libc.MatchString(name) }) {
			t.Errorf("the program loads %v", libraries)
		}
		if libraries := p.expectLock(page.static); len(libraries) > 0 {
			t.Errorf("the static program loads %v", libraries)
		}
		t.Run("empty root", p.expectLockInEmptyRoot)
		p.expectError("CGO_ENABLED=0 go build", "requires cgo: install a C compiler and set CGO_ENABLED=1; see docs/sdks/go.md#cross-compiling")
	})
	t.Run("tarball", func(t *testing.T) {
		newProject(t).expectLock(page.tarball + "rm -r CLONE/bindings; test -f ticketing-go/LICENSE; go build")
	})
	t.Run("git", func(t *testing.T) {
		newProject(t).expectLock(page.git + "go build")
	})
	t.Run("missing library", func(t *testing.T) {
		if _, err := os.Stat("/usr/local/include/ticketing.h"); err == nil {
			t.Skip("the C library is installed")
		}
		_, withoutMake, _ := strings.Cut(page.clone, "\n")
		newProject(t).expectError(withoutMake+"go build", "the Ticketing library is missing: run")
	})
}

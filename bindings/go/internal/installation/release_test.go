package installation

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/ticketing-lock/ticketing/bindings/go"

// TestRelease packages the debug build, and installs it with `go get`.
func TestRelease(t *testing.T) {
	p := newProject(t)
	proxy := t.TempDir()
	p.run(`library=$HOME/libticketing-$(uname -m)-unknown-linux-gnu.a
		cp "$REPOSITORY/bindings/go/internal/native/libticketing-static.a" "$library"
		ar rc "${library%gnu.a}musl.a"
		CLONE/bindings/go/scripts/release.sh ` + proxy + ` "$HOME"/libticketing-*.a`)
	// The adapters' other dependencies come from this machine's module cache.
	for _, adapter := range []string{"../../gocron", "../../goose", "../../otel"} {
		if output, err := exec.Command("go", "-C", adapter, "mod", "download").CombinedOutput(); err != nil {
			t.Fatalf("%v:\n%s", err, output)
		}
	}
	fromGit := slices.Clone(p.environment)
	p.environment = append(p.environment, "PATH="+pathWithoutRust(t), "GOPRIVATE=", "GOSUMDB=off",
		"GOPROXY=file://"+proxy+",file://"+goEnv("GOMODCACHE")+"/cache/download")

	p.expectLock(commands(t).release + "go build")
	p.expectError("go build -tags musl", "the C compiler uses glibc: remove the tag, or see docs/sdks/go.md#cross-compiling")
	p.expectError("GOOS=plan9 GOARCH=amd64 go build", "plan9/amd64 is not supported by the Ticketing client")
	p.expectError("GOOS=linux GOARCH=riscv64 go build", "linux/riscv64 with this libc has no library")

	// An adapter must bring in the SDK through its own requirement.
	output := p.run(`rm go.mod go.sum main.go; go mod init example.com/program
		go get ` + module + `/gocron ` + module + `/goose ` + module + `/otel
		cp "$REPOSITORY/bindings/go/internal/installation/testdata/adapters.go" .
		TICKETING_SERVERS=` + p.address + ` go run .`)
	if !strings.Contains(output, "acquired, token") {
		t.Errorf("unexpected output:\n%s", output)
	}

	// Once the tags are pushed, Git must serve what go.sum has recorded from the proxy.
	p.environment = append(fromGit, "GOMODCACHE="+t.TempDir())
	p.run(`git -C CLONE fetch --quiet ` + proxy + `/tags.bundle 'refs/tags/*:refs/tags/*'
		GOPROXY=file://` + goEnv("GOMODCACHE") + `/cache/download GOSUMDB=off \
			go mod download ` + module + ` ` + module + `/gocron ` + module + `/goose ` + module + `/otel`)
}

func TestReleaseWithoutThisPlatform(t *testing.T) {
	p := newProject(t)
	p.run(`cd; touch libticketing-aarch64-apple-darwin.a; CLONE/bindings/go/scripts/release.sh proxy ./*.a`)
	p.expectError("export GOPROXY=file://$HOME/proxy GOPRIVATE= GOSUMDB=off\n"+commands(t).release+"go build",
		runtime.GOOS+"/"+runtime.GOARCH+" with this libc has no library")
}

// pathWithoutRust returns a directory with only Go, a C toolchain and what the scripts above use.
func pathWithoutRust(t *testing.T) string {
	directory := t.TempDir()
	for _, name := range []string{goEnv("GOROOT") + "/bin/go", "gcc", "as", "ld", "cp", "env", "rm"} {
		if err := os.Symlink(must(exec.LookPath(name)), filepath.Join(directory, filepath.Base(name))); err != nil {
			t.Fatal(err)
		}
	}
	return directory
}

package proctest

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// isolatedVariable is set in the process that Isolate starts.
const isolatedVariable = "IDLEMESH_TEST_ISOLATED"

func isolated() bool { return os.Getenv(isolatedVariable) != "" }

// childAttributes ends a child even if the test binary is killed or times out, when no cleanup runs.
func childAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }

// Isolate runs body with mounts of its own and a network that has only loopback. The test skips without root.
//
// Isolate runs the test again in a new process, so the code before the call runs twice. That code must make the test's
// calls of Build, Release and Need: body has no network to download from, and a skip in it is a failure.
func Isolate(t *testing.T, body func()) {
	t.Helper()
	if isolated() {
		runIn(t, "", exec.Command("ip", "link", "set", "lo", "up"))
		body()
		return
	}
	if os.Geteuid() != 0 {
		t.Skip("requires root")
	}
	Need(t, "ip")
	check(t, listSources())
	self, err := os.Executable()
	check(t, err)
	cmd := exec.Command(self, "-test.v", "-test.run=^"+strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^")+"$")
	flag.Visit(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") {
			cmd.Args = append(cmd.Args, fmt.Sprintf("-%s=%s", f.Name, f.Value))
		}
	})
	cmd.Env = append(os.Environ(), isolatedVariable+"=1", "IDLEMESH_MESHCTL="+Meshctl(t))
	cmd.SysProcAttr = childAttributes()
	cmd.SysProcAttr.Unshareflags = syscall.CLONE_NEWNS | syscall.CLONE_NEWNET
	var output bytes.Buffer
	cmd.Stdout = io.MultiWriter(&output, t.Output())
	cmd.Stderr = cmd.Stdout
	check(t, cmd.Run())
	if text := output.String(); !strings.Contains(text, "--- PASS: "+t.Name()) || strings.Contains(text, "--- SKIP") {
		t.Fatal("the isolated test did not run in full")
	}
}

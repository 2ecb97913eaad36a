//go:build slow && linux

package systemtest

import (
	"encoding/json"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/cli/internal/proctest"
	"idlemesh/sandbox/sandboxtest"
)

const (
	mingw    = "x86_64-w64-mingw32-gcc"
	driveC   = "prefix/drive_c/"
	system32 = driveC + "windows/system32/"
)

func windowsTarget() []string { return []string{"GOOS=windows", "GOARCH=amd64", "CGO_ENABLED=0"} }

// A wineMesh runs the Windows build in a Wine prefix of its own. The path of each home has a space and an umlaut.
type wineMesh struct{ mesh }

// TestWindows runs the Windows build under Wine, with the fake NVIDIA driver in testdata/wine.
func TestWindows(t *testing.T) {
	t.Parallel()
	proctest.Need(t, "wine", "wineserver", mingw)
	t.Run("meshctl", func(t *testing.T) {
		m := newWineMesh(t)
		const quickly = "-gcflags=all=-l -dwarf=false" // No other test shares this build, and inlining slows it.
		m.tool("cp", proctest.Build(t, "windows", windowsTarget(), quickly), driveC+"meshctl.exe")
		m.WriteFile(driveC+"job.wasm", sandboxtest.Build(t, "./testdata/wine/job"))
		want := m.runWithoutGPU()
		m.installDriver()
		m.runOnMesh(want)
		m.interruptNodes()
	})
	t.Run("packages", func(t *testing.T) {
		m := newWineMesh(t)
		m.Timeout = 20 * time.Minute // The go command may have to compile everything.
		m.goTest(nil, "./gpu/device/nvml", "./cli/internal/presence")
		m.goTest([]string{
			"TestWindows", "TestEndsWithItsAgent", "TestCompaction", "TestConcurrentPutGetSweep", "TestErase",
			"TestNodeLock", "TestKilledHolder",
		}, "./sandbox", "./sandbox/worker", "./mesh/blob", "./cli/internal/localnode")
	})
}

func newWineMesh(t *testing.T) wineMesh {
	m := wineMesh{newMesh(t)}
	m.Prepare = func(party string, cmd *exec.Cmd) {
		copy(cmd.Args, []string{`C:\meshctl.exe`, "--home", `C:\homes\` + party + " ü"})
		m.wrap(m.inPrefix(cmd), "wine")
	}
	m.Check(os.Mkdir(m.Path("prefix"), 0o700))
	t.Cleanup(func() { // This ends only the programs of this prefix.
		m.Exec(m.inPrefix(m.Tool("wineserver", "-k")))
		m.Exec(m.inPrefix(m.Tool("wineserver", "-w")))
	})
	m.MustExec(m.inPrefix(m.Tool("wineserver", "-p")))
	m.MustExec(m.inPrefix(m.Tool("wine", "wineboot", "--init")))

	var nvml struct{ Dir string }
	module := m.MustExec(m.goCommand("mod", "download", "-json", "github.com/NVIDIA/go-nvml"))
	m.Check(json.Unmarshal([]byte(module.Stdout), &nvml))
	m.Check(os.Mkdir(m.Path(driveC, "fakes"), 0o700))
	m.dll(system32+"bcryptprimitives.dll", "compat.c", "-lws2_32", "-lntdll")
	m.dll(driveC+"fakes/nvcuda.dll", "nvcuda.c")
	m.dll(driveC+"fakes/nvml.dll", "nvml.c", "-isystem", nvml.Dir+"/pkg/nvml")
	m.dll(driveC+"fakes/nvml-old.dll", "nvml.c", "-isystem", nvml.Dir+"/pkg/nvml", "-DOLD")
	return m
}

func (m wineMesh) inPrefix(cmd *exec.Cmd) *exec.Cmd {
	cmd.Env = append(cmd.Env, "WINEPREFIX="+m.Path("prefix"), "WINEDEBUG=-all", "DISPLAY=", "WAYLAND_DISPLAY=",
		"WINEDLLOVERRIDES=mscoree,mshtml,winemenubuilder.exe,opencl=", "LC_ALL=C.UTF-8")
	return cmd
}

func (m wineMesh) dll(path, source string, flags ...string) {
	options := []string{"-shared", "-O1", "-Wall", "-Werror", "-Wno-deprecated-declarations", "-o", path}
	m.tool(mingw, slices.Concat(options, []string{m.testdata("wine/" + source)}, flags)...)
}

func (m wineMesh) goCommand(args ...string) *exec.Cmd {
	cmd := m.Tool("go", args...)
	cmd.Dir = proctest.Source(m, ".")
	cmd.Env = append(os.Environ(), windowsTarget()...)
	return m.inPrefix(cmd)
}

// goTest runs the tests whose names have one of the prefixes, or all. Each prefix must match, and no test may skip.
func (m wineMesh) goTest(prefixes []string, packages ...string) {
	args := []string{"test", "-v", "-count=1", "-tags=slow", "-exec=wine", "-run=" + strings.Join(prefixes, "|")}
	cmd := m.goCommand(append(args, packages...)...)
	cmd.Env = append(cmd.Env, `IDLEMESH_FAKE_DLLS=C:\fakes`)
	r := m.Exec(cmd)
	if r.Err != nil || strings.Contains(r.Stdout, "--- SKIP") {
		m.Fatalf("a test failed or skipped:\n%s%s", r.Stdout, r.Stderr)
	}
	for _, prefix := range prefixes {
		m.Match(r.Stdout, "^--- PASS: "+prefix)
	}
}

// submit runs the job, requires its bill to name a device, and returns its output.
func (m wineMesh) submit(party, device string) string {
	r := m.MustExec(m.Command(party, "submit", `C:\job.wasm`))
	m.Match(r.Stderr, "^bill .*"+device)
	m.Match(r.Stdout, "^[0-9a-f]{64}$")
	return r.Stdout
}

func (m wineMesh) runWithoutGPU() (output string) {
	m.Match(m.Run(local, "doctor", "-o", "wide"), "^gpu +ok +kernels run on cpu", "^walls +warn .*landlock, seccomp")
	return m.submit(local, " on cpu ")
}

// installDriver runs doctor while NVML is in the folder of older drivers, and then moves it to that of current ones.
func (m wineMesh) installDriver() {
	const oldNVML = driveC + "Program Files/NVIDIA Corporation/NVSMI/nvml.dll"
	const policy = driveC + "homes/provider ü/policy.yaml"
	m.tool("install", "-D", driveC+"fakes/nvml.dll", oldNVML)
	m.tool("cp", driveC+"fakes/nvcuda.dll", system32)
	m.WriteFile(policy, []byte("reclaim-on: [fullscreen, battery]\nquiet: 1s\n"))
	m.Match(m.Run(provider, "doctor", "-o", "wide"),
		"^gpu +ok +kernels run on cuda:0, Fake GPU.*41 °C", "^presence +ok +battery: .*fullscreen: no")
	m.WriteFile(policy, []byte("quiet: 1s\n")) // The machine that runs the test may be on battery power.
	m.tool("mv", oldNVML, system32)
}

// runOnMesh runs a paid job on the GPU, before and after its owner has used it.
func (m wineMesh) runOnMesh(want string) {
	m.StartGateway("--parameter", "test_claims=false")
	m.StartProvider(provider, "--device", "cuda:0")
	m.AddTenant(tenant, 10)
	m.AwaitOutput("Fake GPU", tenant, "node", "status")
	equal(m, "the GPU's output", m.submit(tenant, "Fake GPU"), want)
	m.AwaitOutput("settle", gateway, "ledger", "query", "--type", "settle")

	m.Match(m.Run(provider, "node", "pause"), "reclaimed: paused")
	m.Run(provider, "node", "resume")
	m.WriteFile(driveC+"game", nil)
	m.AwaitOutput("its owner's work: 90 %", provider, "node", "status")
	m.remove(driveC + "game")
	equal(m, "the output after the game", m.submit(tenant, "Fake GPU"), want)
	m.Run(gateway, "ledger", "verify")
}

// interruptNodes sends the signal that Wine turns into Ctrl-C.
func (m wineMesh) interruptNodes() {
	m.Check(m.Node(provider).Stop(os.Interrupt))
	m.Check(m.Node(gateway).Stop(os.Interrupt))
	m.Match(m.LogOf(provider), " stopped$")
	m.Match(m.Exec(m.Command(gateway, "ledger", "verify")).Stderr, "no node is listening there")
}

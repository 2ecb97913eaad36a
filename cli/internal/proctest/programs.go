package proctest

import (
	"flag"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/rogpeppe/go-internal/lockedfile"
	"github.com/rogpeppe/go-internal/testscript"

	"idlemesh/sandbox/sandboxtest"
)

// selfVariable is set while the test binary is on the PATH as meshctl.
const selfVariable = "IDLEMESH_TEST_BINARY_IS_MESHCTL"

// Main runs a package's tests and exits. If meshctl is not nil, the test binary calls it when it is invoked under that
// name, and is the program of all meshes and scripts.
//
// Four tests run at a time on any number of CPUs, because they mostly wait. The flag -parallel overrides this.
func Main(m *testing.M, meshctl func()) {
	_ = flag.Set("test.parallel", "4")
	if meshctl == nil {
		os.Exit(m.Run())
	}
	testscript.Main(selfHosted{m}, map[string]func(){"meshctl": meshctl})
}

type selfHosted struct{ tests *testing.M }

func (s selfHosted) Run() int {
	_ = os.Setenv(selfVariable, "1")
	return s.tests.Run()
}

// Meshctl returns the path of this tree's meshctl. It is the test binary if Main has set that up. Otherwise it is the
// value of IDLEMESH_MESHCTL, which must be a fresh build, or else the result of Build.
func Meshctl(t testing.TB) string {
	t.Helper()
	if os.Getenv(selfVariable) != "" {
		path, err := exec.LookPath("meshctl")
		check(t, err)
		return path
	}
	if path := os.Getenv("IDLEMESH_MESHCTL"); path != "" {
		check(t, listSources())
		return path
	}
	return Build(t, "default", nil)
}

// upToDate holds the paths that Build has built in this process.
var upToDate sync.Map

// Build builds meshctl with extra variables and flags of go build, and returns its path in bin/test/VARIANT. The file
// stays there, so that the go command links it again only after a change.
func Build(t testing.TB, variant string, env []string, flags ...string) string {
	t.Helper()
	check(t, listSources())
	path := Source(t, "bin/test/"+variant+"/meshctl")
	defer lock(t, filepath.Dir(path))()
	if _, built := upToDate.Load(path); !built && !isolated() {
		cmd := exec.Command("go", slices.Concat([]string{"build", "-o", path}, flags, []string{"./cli/meshctl"})...)
		cmd.Env = append(os.Environ(), env...)
		runIn(t, Source(t, "."), cmd)
		upToDate.Store(path, true)
	}
	return path
}

// WithFaults returns a meshctl whose clock is off by the duration in the file IDLEMESH_CLOCK_OFFSET_FILE.
func WithFaults(t testing.TB) string {
	t.Helper()
	return Build(t, "faults", nil, "-tags=faults")
}

// Release returns the meshctl of the released commit, which is built once. The test skips if the clone lacks it.
func Release(t testing.TB) string {
	t.Helper()
	const commit = "8da145ad"
	path := filepath.Join(toolsDir(t), "releases", commit, "meshctl")
	defer lock(t, filepath.Dir(path))()
	if _, err := os.Stat(path); err == nil {
		return path
	}
	Need(t, "git", "tar")
	if exec.Command("git", "cat-file", "-e", commit+"^{commit}").Run() != nil {
		t.Skip("requires a clone that has commit " + commit)
	}
	tree := t.TempDir()
	archive := filepath.Join(tree, "source.tar")
	runIn(t, Source(t, "."), exec.Command("git", "archive", "-o", archive, commit))
	runIn(t, tree, exec.Command("tar", "-xf", archive))
	runIn(t, tree, exec.Command("go", "build", "-o", path+".partial", "./cli/meshctl"))
	check(t, os.Rename(path+".partial", path))
	return path
}

// Probe returns a Go guest that runs the actions in its arguments, such as say=hello.
func Probe(t testing.TB) []byte {
	t.Helper()
	return sandboxtest.Build(t, Source(t, "cli/internal/proctest/testdata/probe"))
}

// Need skips the test unless each tool is on the PATH. A name with a slash is a file or directory that must exist.
func Need(t testing.TB, tools ...string) {
	t.Helper()
	for _, tool := range tools {
		_, err := exec.LookPath(tool)
		if strings.Contains(tool, "/") {
			_, err = os.Stat(tool)
		}
		if err != nil {
			t.Skip("requires " + tool)
		}
	}
}

// NeedPython skips the test unless python3 has each top-level module.
func NeedPython(t testing.TB, modules ...string) {
	t.Helper()
	const script = "import importlib.util, sys; sys.exit(not all(map(importlib.util.find_spec, sys.argv[1:])))"
	if exec.Command("python3", append([]string{"-c", script}, modules...)...).Run() != nil {
		t.Skip("requires python3 with " + strings.Join(modules, ", "))
	}
}

// Source returns the absolute path of a file in the repository.
func Source(t testing.TB, name string) string {
	t.Helper()
	root, err := repositoryRoot()
	check(t, err)
	return filepath.Join(root, name)
}

var repositoryRoot = sync.OnceValues(func() (string, error) {
	goMod, err := exec.Command("go", "env", "GOMOD").Output()
	return filepath.Dir(strings.TrimSpace(string(goMod))), err
})

// listSources reads the source directories, so that Go's test cache depends on them. The cache does not see the files
// that other processes read, so it would otherwise reuse results after the sources of meshctl had changed.
var listSources = sync.OnceValue(func() error {
	root, err := repositoryRoot()
	if err != nil {
		return err
	}
	for _, name := range []string{"go.mod", "cli", "gpu", "ledger", "mesh", "sandbox", "wasm-examples"} {
		err := filepath.WalkDir(filepath.Join(root, name), func(path string, _ fs.DirEntry, err error) error {
			if filepath.Base(path) == "node_modules" {
				return filepath.SkipDir
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
})

// toolsDir returns the directory that keeps releases and models between runs.
func toolsDir(t testing.TB) string {
	if dir := os.Getenv("IDLEMESH_TOOLS"); dir != "" {
		return dir
	}
	cache, err := os.UserCacheDir()
	check(t, err)
	return filepath.Join(cache, "idlemesh-build")
}

// lock creates a directory, and waits until no other test in any process works in it.
func lock(t testing.TB, dir string) (unlock func()) {
	check(t, os.MkdirAll(dir, 0o755))
	unlock, err := lockedfile.MutexAt(dir + ".lock").Lock()
	check(t, err)
	return unlock
}

func runIn(t testing.TB, dir string, cmd *exec.Cmd) {
	t.Helper()
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%q: %v\n%s", cmd.Args, err, out)
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

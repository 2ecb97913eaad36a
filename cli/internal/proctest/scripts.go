package proctest

import (
	"errors"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"idlemesh/mesh/meshtest"
	"idlemesh/sandbox/sandboxtest"
)

// Commands maps the names of script commands to their implementations.
type Commands = map[string]func(ts *testscript.TestScript, negated bool, args []string)

// Scripts describes a directory of txtar scripts. The package's TestMain must pass meshctl to Main.
//
// Each script has a home in $IDLEMESH_HOME, the free addresses $ADDR and $ADDR2 to $ADDR4, a directory $BIN that holds
// only meshctl, and the commands benchmarked, crash, public, setenv, status and until. It also has these modules:
//
//	probe.wasm  runs the actions in its arguments
//	hello.wasm  prints hello
//	work.wasm   does enough work to be paid
//	sleep.wasm  takes 15 seconds
//	long.wasm   works for minutes, with pauses
//	spin.wasm   works for minutes, without pauses
type Scripts struct {
	Dir string
	// Examples lists packages of wasm-examples that each script gets as NAME.wasm.
	Examples []string
	// Commands holds further commands.
	Commands Commands
	// Setup, if not nil, runs after the common setup of each script.
	Setup func(*testscript.Env) error
}

// variablesKey is the key of a script's initial environment among its values.
type variablesKey struct{}

// Run runs each script as a parallel subtest.
func (s Scripts) Run(t *testing.T) {
	t.Parallel()
	commands := Commands{
		"benchmarked": benchmarked, "crash": crash, "public": public, "setenv": setenv, "status": status, "until": until,
	}
	maps.Copy(commands, s.Commands)
	modules := s.modules(t)
	shared := append(sandboxtest.Environ(t), "BIN="+filepath.Dir(Meshctl(t)), "GOPROXY=off")
	testscript.Run(t, testscript.Params{Dir: s.Dir, Cmds: commands, Setup: func(e *testscript.Env) error {
		e.Vars = append(e.Vars, shared...)
		e.Setenv("IDLEMESH_HOME", filepath.Join(e.WorkDir, "home"))
		e.Setenv("IDLEMESH_HUB", "off")
		script := e.T().(testing.TB)
		addrs := []string{Addr(script), Addr(script), Addr(script), Addr(script)}
		slices.Sort(addrs) // Errors list addresses in this order.
		for i, name := range []string{"ADDR", "ADDR2", "ADDR3", "ADDR4"} {
			e.Setenv(name, addrs[i])
		}
		err := WriteFiles(e.WorkDir, modules)
		if err == nil && s.Setup != nil {
			err = s.Setup(e)
		}
		e.Values[variablesKey{}] = e.Vars
		return err
	}})
}

// modules returns the Wasm files that every script gets, by file name.
func (s Scripts) modules(t testing.TB) map[string][]byte {
	modules := map[string][]byte{
		"probe.wasm": Probe(t),
		"hello.wasm": meshtest.Guest{Says: "hello\n"}.Wasm(),
		"work.wasm":  meshtest.Guest{Steps: 3, Spin: 100_000_000}.Wasm(),
		"sleep.wasm": meshtest.Guest{Steps: 15, Pause: time.Second, Says: "slept\n"}.Wasm(),
		"long.wasm":  meshtest.Guest{Steps: 1000, Pause: 300 * time.Millisecond, Spin: 100_000_000}.Wasm(),
		"spin.wasm":  meshtest.Guest{Steps: 1000, Spin: 1_000_000_000}.Wasm(),
	}
	for _, name := range s.Examples {
		modules[name+".wasm"] = sandboxtest.Example(t, name)
	}
	return modules
}

// WriteFiles writes files by their paths below dir, and creates their directories.
func WriteFiles(dir string, files map[string][]byte) (err error) {
	for name, data := range files {
		err = errors.Join(err, writeFile(filepath.Join(dir, name), data))
	}
	return err
}

// ScriptCommand returns a command whose output stays out of a script's log. It runs in the script's directory, with the
// current values of the variables that the script had at its start.
func ScriptCommand(ts *testscript.TestScript, program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir = ts.MkAbs(".")
	for _, variable := range ts.Value(variablesKey{}).([]string) {
		name, _, _ := strings.Cut(variable, "=")
		cmd.Env = append(cmd.Env, name+"="+ts.Getenv(name))
	}
	return cmd
}

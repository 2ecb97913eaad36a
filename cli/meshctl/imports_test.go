package main

import (
	"fmt"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const (
	module   = "idlemesh"
	repoRoot = "../.."
	examples = "wasm-examples"
)

// layers lists the top-level directories. A package may import only from its own directory and from directories later
// in this list.
var layers = []string{"cli", examples, "mesh", "sandbox", "gpu", "ledger"}

// A group is a kind of code. A package may import only from its own group and from earlier ones.
type group int

const (
	core group = iota
	guests
	applications
)

var groupTitles = [...]string{core: "The core", guests: "Code that runs in guests", applications: "Applications"}

// groups assigns packages to groups. A pattern is a package, or ends with a slash and covers all packages below a
// directory. The longest match wins. Any other package belongs to the core, whose rule is the strictest.
var groups = map[string]group{
	examples + "/":         guests,
	"gpu/array":            guests,
	"gpu/array/":           guests,
	"gpu/internal/runner/": guests,
	"gpu/model/":           guests,
	// Like gpu/kernel and sandbox/guest, these define what hosts and guests agree on.
	"gpu/internal/runner/contract": core,
	"gpu/model/onnx/message":       core,

	"cli/internal/serving/":  applications,
	"cli/internal/exchange":  applications,
	"cli/internal/exchange/": applications,
	"cli/internal/filebatch": applications,
	"cli/internal/httpflags": applications,
	"cli/internal/lender":    applications,
	"cli/internal/modelfit":  applications,
	// These offer or describe an application beside the core.
	"cli/internal/cmd":               applications,
	"cli/internal/dashboard":         applications,
	"cli/internal/report/ledgerview": applications,
	"cli/internal/report/pricing":    applications,
	"cli/internal/cmd/":              applications,
	"cli/meshctl":                    applications,
	// These test devices with models.
	"cli/internal/devicetest": applications,
	"gpu/internal/tasktest":   applications,
}

func groupOf(name string) group {
	if g, ok := groups[name]; ok {
		return g
	}
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		if g, ok := groups[dir+"/"]; ok {
			return g
		}
	}
	return core
}

// importError returns the rule that forbids one package to import another, or "".
func importError(name, dep string) string {
	own, other := slices.Index(layers, layerOf(name)), slices.Index(layers, layerOf(dep))
	if groupOf(name) == guests { // A guest runs on top of the sandbox, wherever its source is.
		own = min(own, slices.Index(layers, "sandbox"))
	}
	switch {
	case groupOf(dep) > groupOf(name):
		return fmt.Sprintf("%q may not import %q", groupTitles[groupOf(name)], groupTitles[groupOf(dep)])
	case other < own:
		return "it is in a higher layer"
	case strings.HasPrefix(dep, examples+"/") && layerOf(name) != examples:
		return "it is an example"
	}
	return ""
}

func TestImportErrors(t *testing.T) {
	for edge, isAllowed := range map[string]bool{
		"cli/internal/jobspec gpu/model/onnx":                 false,
		"cli/internal/jobspec cli/internal/serving/preflight": false,
		"mesh/node cli/internal/serving/web":                  false,
		"wasm-examples/chat cli/internal/serving/web":         false,
		"gpu/device/cpu sandbox/guest":                        false,
		"gpu/array mesh/client":                               false,
		"cli/internal/cmd wasm-examples/hello":                false,
		"gpu/array sandbox/guest":                             true,
		"cli/internal/toolchain/bundled wasm-examples":        true,
		"cli/internal/modelfit gpu/model/onnx":                true,
	} {
		name, dep, _ := strings.Cut(edge, " ")
		if why := importError(name, dep); (why == "") != isAllowed {
			t.Errorf("%s imports %s: got the error %q", name, dep, why)
		}
	}
}

// forbidden lists the packages that a package must not depend on, even indirectly.
var forbidden = map[string][]string{
	// The node process never runs a guest or opens a device; its workers do.
	"mesh/node":   {"gpu/device", "gpu/device/cuda", "gpu/device/opencl", "sandbox/internal/engine", "sandbox/worker"},
	"mesh/client": {"ledger", "sandbox", "mesh/node", "gpu/device/cpu"},
	"mesh/market": {"mesh/wire", "mesh/transport", "ledger"},
}

// libraryOwners maps a library to the only packages that may import it directly.
var libraryOwners = map[string]string{
	"github.com/tetratelabs/wazero":       "sandbox/internal/engine",
	"github.com/quic-go/quic-go":          "mesh/transport mesh/meshtest",
	"github.com/cockroachdb/pebble/v2":    "ledger ledger/quorum mesh/meshtest",
	"github.com/hashicorp/serf":           "mesh/internal/latency",
	"github.com/hashicorp/raft":           "ledger/quorum",
	"github.com/ebitengine/purego":        "cli/internal/presence gpu/device/internal/dl gpu/device/opencl",
	"github.com/godbus/dbus/v5":           "cli/internal/presence",
	"github.com/jezek/xgb":                "cli/internal/presence",
	"github.com/NVIDIA/go-nvml":           "gpu/device/nvml",
	"github.com/landlock-lsm/go-landlock": "sandbox/worker",
	"github.com/elastic/go-seccomp-bpf":   "sandbox/worker",
	"github.com/kardianos/service":        "cli/internal/service",
	"github.com/mmcloughlin/avo":          "", // Only gpu/device/cpu/asm, a separate module, uses avo.
	"github.com/urfave/cli/v2": "cli/internal/cmd cli/internal/cmd/ledgercmd cli/internal/cmd/marketcmd " +
		"cli/internal/cmd/nodeweb cli/internal/cmd/servecmd cli/internal/httpflags cli/internal/localnode cli/internal/term",
	"C": "", // Drivers are loaded at run time.
	"testing": "gpu/device/internal/kerneltest gpu/model/modeltest mesh/meshtest sandbox/sandboxtest " +
		"cli/internal/proctest wasm-examples/trial mesh/gateway/internal/envtest " +
		"mesh/provider/internal/envtest",
	"os/exec": "sandbox sandbox/sandboxtest cli/internal/cmd cli/internal/jobspec cli/internal/localnode " +
		"cli/internal/report/alert cli/internal/service " +
		"cli/internal/proctest cli/internal/serving/internal/audio cli/internal/serving/internal/picture " +
		"gpu/device/internal/roofline gpu/device/internal/sass mesh/client",
}

// A sourcePackage describes one package of this module, without its tests.
type sourcePackage struct {
	imports map[string]string // import path → a file that imports it
	docs    []string          // package comments
}

type importGraph map[string]*sourcePackage

// dependencies returns the sorted packages of this module that the named package imports directly.
func (g importGraph) dependencies(name string) (deps []string) {
	for _, path := range slices.Sorted(maps.Keys(g[name].imports)) {
		if dep, ours := strings.CutPrefix(path, module+"/"); ours {
			deps = append(deps, dep)
		}
	}
	return deps
}

// firstHop returns the direct import through which the first package depends on the second, or "" if there is no such
// dependency.
func (g importGraph) firstHop(from, to string) string {
	for _, dep := range g.dependencies(from) {
		if dep == to || g.firstHop(dep, to) != "" {
			return dep
		}
	}
	return ""
}

func layerOf(name string) string {
	top, _, _ := strings.Cut(name, "/")
	return top
}

func TestImportRules(t *testing.T) {
	graph := loadImportGraph(t)
	for name, p := range graph {
		if len(p.docs) != 1 {
			t.Errorf("%s has %d package comments, want 1", name, len(p.docs))
		}
		for _, dep := range graph.dependencies(name) {
			if why := importError(name, dep); why != "" {
				t.Errorf("%s imports %s, but %s", name, dep, why)
			}
		}
		for _, target := range forbidden[name] {
			if via := graph.firstHop(name, target); via != "" {
				t.Errorf("%s depends on %s through %s", name, target, via)
			}
		}
		for path, file := range p.imports {
			for library, owners := range libraryOwners {
				if strings.HasPrefix(path+"/", library+"/") && !slices.Contains(strings.Fields(owners), name) {
					t.Errorf("%s: only %q may import %s", file, owners, library)
				}
			}
		}
	}
}

// TestImportGraph pins every import between our packages, so that a new dependency is visible in review.
func TestImportGraph(t *testing.T) {
	graph := loadImportGraph(t)
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(graph)) {
		fmt.Fprintln(&text, strings.Join(append([]string{name + ":"}, graph.dependencies(name)...), " "))
	}
	checkGenerated(t, "testdata/imports.golden", text.String())
}

// TestPublicPackages pins the packages that other modules can import. The flag -update leaves the list alone, so that a
// package becomes public only by a deliberate edit.
func TestPublicPackages(t *testing.T) {
	const list = "testdata/public-packages.list"
	public := map[string]bool{}
	walkSources(t, func(name, path string) error {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.PackageClauseOnly)
		if err == nil && file.Name.Name != "main" && !slices.Contains(strings.Split(name, "/"), "internal") {
			public[name] = true
		}
		return err
	})
	text, err := os.ReadFile(list)
	if err != nil {
		t.Fatal(err)
	}
	for name := range strings.FieldsSeq(string(text)) {
		if !public[name] {
			t.Errorf("%s is no longer public; remove it from %s, unless docs/sdk.md promises it", name, list)
		}
		delete(public, name)
	}
	for _, name := range slices.Sorted(maps.Keys(public)) {
		t.Errorf("%s is a new public package; move it under internal/, or add it to %s if users need it", name, list)
	}
}

// loadImportGraph builds the import graph by parsing the source files. Compared with running go list, this finds
// imports under all build tags, and makes the go test cache notice changes to any file.
func loadImportGraph(t *testing.T) importGraph {
	graph := importGraph{}
	walkSources(t, func(name, path string) error {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly|parser.ParseComments)
		if err != nil {
			return err
		}
		if !slices.Contains(layers, layerOf(name)) {
			t.Errorf("%s is outside the directories %q", path, layers)
		}
		if graph[name] == nil {
			graph[name] = &sourcePackage{imports: map[string]string{}}
		}
		if file.Doc != nil {
			graph[name].docs = append(graph[name].docs, file.Doc.Text())
		}
		for _, spec := range file.Imports {
			imported, _ := strconv.Unquote(spec.Path.Value)
			graph[name].imports[imported] = path
		}
		return nil
	})
	return graph
}

// walkSources calls visit for each Go file of this module that is not a test, with the name of its package's directory.
func walkSources(t *testing.T, visit func(name, path string) error) {
	err := filepath.WalkDir(repoRoot, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && path != repoRoot && outsideModule(path) {
			return filepath.SkipDir
		}
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		dir, _ := filepath.Rel(repoRoot, filepath.Dir(path))
		return visit(filepath.ToSlash(dir), path)
	})
	if err != nil {
		t.Fatal(err)
	}
}

// outsideModule reports whether the go command would ignore dir: it is hidden, test data or another module.
func outsideModule(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "go.mod"))
	base := filepath.Base(dir)
	return strings.HasPrefix(base, ".") || base == "testdata" || err == nil
}

package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "idlemesh"

// house is the architecture: storey, package, and what of ours it imports. A change
// here is a commit of its own, with the reason.
const house = `
0 ledger/record     |
0 mesh/durable      |
0 mesh/pool         |
0 mesh/stripe       |
0 gpu/kernel        |
0 gpu/nvml          |
0 sandbox/wasmbin   |
0 sandbox/frame     |
0 sandbox/transcript |
1 sandbox/snapshot  | gpu/kernel

1 ledger/account    | ledger/record
1 ledger/tree       | ledger/record
2 ledger/sales      | ledger/record ledger/account
2 ledger/books      | ledger/record ledger/account
1 gpu/cpu           | gpu/kernel
1 gpu/cuda          | gpu/kernel
1 gpu/kerneltest    | gpu/kernel
2 sandbox           | ledger/record sandbox/wasmbin sandbox/frame sandbox/transcript sandbox/snapshot
1 sandbox/guest     | gpu/kernel
1 mesh              | ledger/record
1 mesh/address      | ledger/record mesh/durable
1 mesh/identity     | ledger/record mesh/durable
1 mesh/blob         | ledger/record mesh/stripe mesh/durable
1 mesh/market       | ledger/record
1 mesh/plan         | ledger/record
1 mesh/policy       | ledger/record
1 mesh/verify       | ledger/record

2 mesh/auction      | ledger/account ledger/record mesh/market
2 mesh/history      | ledger/record mesh/policy
3 mesh/earnings     | ledger/record ledger/account ledger/sales mesh/history mesh/market mesh/policy
4 mesh/marketsim    | ledger/record ledger/account ledger/sales mesh/earnings mesh/market
2 mesh/wire         | ledger/record
2 gpu/simgpu        | gpu/kernel gpu/nvml gpu/cpu
2 gpu/kerneltest/onnx | gpu/kernel gpu/kerneltest
3 sandbox/engine    | gpu/kernel sandbox sandbox/wasmbin sandbox/transcript sandbox/snapshot
2 ledger            | ledger/record ledger/account ledger/tree

3 mesh/provider     | ledger/record ledger/account ledger/tree gpu/kernel gpu/nvml sandbox sandbox/frame mesh/identity mesh/wire mesh/blob mesh/policy mesh/history mesh/durable
3 mesh/keeper       | ledger/record ledger/account ledger/tree ledger mesh/wire
3 mesh/author       | ledger/record mesh/wire
3 ledger/quorum     | ledger/record ledger/tree ledger
3 gpu               | gpu/kernel gpu/cpu gpu/cuda gpu/simgpu

4 mesh/gateway      | ledger/record ledger/account mesh/identity mesh/wire mesh/author mesh/blob mesh/market mesh/plan mesh/verify mesh/auction mesh/pool
4 mesh/auditor      | ledger/record ledger/tree sandbox sandbox/transcript mesh/identity mesh/wire mesh/author mesh/blob mesh/durable
4 mesh/client       | ledger/record ledger/tree mesh mesh/address mesh/identity mesh/wire mesh/author mesh/blob ledger/sales
4 sandbox/worker    | sandbox sandbox/wasmbin sandbox/frame sandbox/engine gpu gpu/kernel

5 mesh/explain      | ledger/account ledger/record ledger/tree mesh/auction mesh/client mesh/market mesh/wire
5 mesh/node         | ledger/record ledger ledger/quorum sandbox mesh mesh/address mesh/identity mesh/wire mesh/author mesh/blob mesh/policy mesh/auditor mesh/gateway mesh/provider mesh/keeper

0 cli/fetch         |
0 cli/service       |
2 cli/project       | gpu/kernel sandbox/guest
5 cli/kube          | mesh/policy mesh/provider
5 cli/model         | gpu/kernel mesh/client wasm-examples/generate/gguf wasm-examples/generate/llama
5 cli/alert         | cli/term ledger/account ledger/record mesh/history mesh/wire
4 cli/term          | ledger ledger/record ledger/tree mesh/identity mesh/wire
6 cli/jobspec       | cli/fetch cli/model cli/project cli/term ledger/record mesh/client mesh/wire sandbox mesh/pool
6 cli/localnode     | cli/term gpu/cuda gpu/nvml gpu/simgpu ledger/record mesh/address mesh/client mesh/identity mesh/node mesh/policy mesh/provider mesh/wire sandbox sandbox/frame cli/alert mesh/history cli/kube mesh/durable
7 cli/ledgercmd     | cli/jobspec cli/localnode cli/term ledger ledger/account ledger/books ledger/record ledger/tree mesh/client mesh/identity mesh/keeper mesh/wire
7 cli/marketcmd     | cli/jobspec cli/localnode cli/term ledger/record ledger/sales mesh/client mesh/identity mesh/market mesh/wire cli/alert mesh/earnings mesh/history mesh/marketsim mesh/policy ledger/account mesh/auction mesh/explain
7 cli/apikey        | cli/localnode ledger/record
8 cli/web           | cli/apikey cli/localnode cli/term mesh/identity
9 cli/dashboard     | cli/jobspec cli/ledgercmd cli/localnode cli/term cli/web ledger/account ledger/books ledger/record ledger/sales ledger/tree mesh/client mesh/earnings mesh/explain mesh/history mesh/identity mesh/policy mesh/wire
10 cli/nodeweb      | cli/dashboard cli/localnode cli/term cli/web mesh/client mesh/node
8 cli/catalogue     | cli/apikey cli/localnode cli/model gpu/kernel ledger/record mesh/client mesh/identity mesh/wire wasm-examples/generate/llama
9 cli/replica       | cli/apikey cli/catalogue cli/localnode ledger/record mesh/client mesh/wire wasm-examples/chat/protocol
10 cli/openai       | cli/apikey cli/catalogue cli/replica cli/web wasm-examples/chat/protocol
11 cli/servecmd     | cli/apikey cli/catalogue cli/jobspec cli/localnode cli/openai cli/replica cli/term cli/web ledger/record mesh/client wasm-examples/chat/protocol wasm-examples/generate/llama
12 cli              | cli/jobspec cli/ledgercmd cli/localnode cli/marketcmd cli/nodeweb cli/project cli/servecmd cli/service cli/term gpu/nvml ledger ledger/account ledger/record ledger/tree mesh/address mesh/auditor mesh/blob mesh/client mesh/identity mesh/node mesh/policy mesh/provider mesh/wire sandbox sandbox/frame sandbox/transcript sandbox/worker
6 mesh/meshtest     | ledger/record ledger sandbox/worker mesh/identity mesh/client mesh/node

13 cli/meshctl      | cli

4 wasm-examples/digits/samples    |
0 wasm-examples/generate/adapter  |
1 wasm-examples/generate/gguf     | gpu/kernel
0 wasm-examples/lines             |
4 wasm-examples/train/weights     | gpu/kernel
5 wasm-examples/digits/convnet    | gpu/kernel wasm-examples/digits/samples wasm-examples/train/weights
5 wasm-examples/finetune/hub      | wasm-examples/generate/gguf
2 wasm-examples/generate/vocab    | wasm-examples/generate/gguf
3 wasm-examples/generate/chat     | wasm-examples/generate/vocab
3 wasm-examples/generate/llama    | gpu/kernel wasm-examples/generate/adapter wasm-examples/generate/gguf wasm-examples/generate/vocab wasm-examples/lines
0 wasm-examples/chat/protocol     |
0 wasm-examples/chat/grammar      |
4 wasm-examples/chat/engine       | gpu/kernel wasm-examples/chat/grammar wasm-examples/chat/protocol wasm-examples/generate/chat wasm-examples/generate/llama wasm-examples/generate/vocab
6 wasm-examples/search/passage    | gpu/kernel wasm-examples/lines
6 wasm-examples/sweep/classifier  | gpu/kernel
6 wasm-examples/trial             | gpu gpu/cpu gpu/kernel sandbox sandbox/worker wasm-examples/generate/gguf
7 wasm-examples/train/transformer | gpu/kernel wasm-examples/generate/adapter wasm-examples/generate/gguf wasm-examples/generate/llama wasm-examples/train/weights
8 wasm-examples/finetune/lessons  | wasm-examples/generate/vocab wasm-examples/lines wasm-examples/train/transformer
8 wasm-examples/train/course      | wasm-examples/generate/gguf wasm-examples/generate/llama wasm-examples/generate/vocab wasm-examples/train/transformer wasm-examples/train/weights

9 wasm-examples/chat              | gpu/kernel sandbox/guest wasm-examples/chat/engine wasm-examples/chat/protocol wasm-examples/generate/llama
9 wasm-examples/digits            | sandbox/guest wasm-examples/digits/convnet wasm-examples/digits/samples
9 wasm-examples/finetune          | sandbox/guest wasm-examples/finetune/hub wasm-examples/finetune/lessons wasm-examples/generate/gguf wasm-examples/generate/vocab wasm-examples/train/transformer wasm-examples/train/weights
9 wasm-examples/echo              | sandbox/guest
9 wasm-examples/generate          | sandbox/guest wasm-examples/generate/adapter wasm-examples/generate/chat wasm-examples/generate/llama wasm-examples/generate/vocab
9 wasm-examples/hello             |
9 wasm-examples/primes            |
9 wasm-examples/search            | sandbox/guest wasm-examples/search/passage
9 wasm-examples/sweep             | sandbox/guest wasm-examples/sweep/classifier
9 wasm-examples/train             | sandbox/guest wasm-examples/train/course
`

// never names what must not be reached, however far down.
var never = map[string][]string{
	"mesh/node":   {"gpu", "gpu/cuda", "sandbox/engine", "sandbox/worker"}, // the agent runs no guest and opens no device
	"mesh/client": {"ledger", "sandbox", "mesh/node"},
	"mesh/market": {"mesh/wire", "mesh", "ledger"},
}

// owners names the packages that alone may import a library directly.
var owners = map[string]string{
	"github.com/tetratelabs/wazero":       "sandbox/engine",
	"github.com/quic-go/quic-go":          "mesh mesh/meshtest",
	"github.com/cockroachdb/pebble/v2":    "ledger ledger/quorum mesh/meshtest",
	"github.com/hashicorp/raft":           "ledger/quorum",
	"github.com/NVIDIA/go-nvml":           "gpu/nvml",
	"github.com/landlock-lsm/go-landlock": "sandbox/worker",
	"github.com/elastic/go-seccomp-bpf":   "sandbox/worker",
	"github.com/ardanlabs/jinja":          "wasm-examples/generate/chat",
	"github.com/kardianos/service":        "cli/service",
	"github.com/urfave/cli/v2":            "cli cli/ledgercmd cli/localnode cli/marketcmd cli/term cli/web cli/nodeweb cli/servecmd",
	"github.com/mmcloughlin/avo":          "", // only gpu/cpu/asm, a module of its own, writes kernels with it
	"C":                                   "gpu/cuda",
	"testing":                             "gpu/kerneltest gpu/kerneltest/onnx mesh/meshtest wasm-examples/trial",
	"os/exec":                             "sandbox cli cli/alert cli/jobspec cli/localnode cli/service wasm-examples/trial",
}

type pkg struct {
	storey  int
	may     []string
	imports map[string]string // import path → a file that has it
	comment int
}

func TestHouse(t *testing.T) {
	pkgs := readHouse(t)
	walk(t, pkgs)
	for name, p := range pkgs {
		if p.comment != 1 {
			t.Errorf("%s: %d package comments, want 1", name, p.comment)
		}
		for path, file := range p.imports {
			dep, ours := strings.CutPrefix(path, module+"/")
			switch {
			case ours && !slices.Contains(p.may, dep):
				t.Errorf("%s must not import %s", file, dep)
			case ours && pkgs[dep].storey >= p.storey:
				t.Errorf("%s: %s is not below it", file, dep)
			case !ours:
				checkOwner(t, name, path, file)
			}
		}
		for _, dep := range p.may {
			if _, used := p.imports[module+"/"+dep]; !used {
				t.Errorf("%s no longer imports %s: take the arrow out", name, dep)
			}
		}
		for _, far := range never[name] {
			if via := reach(pkgs, name, far); via != "" {
				t.Errorf("%s reaches %s through %s", name, far, via)
			}
		}
	}
}

func checkOwner(t *testing.T, name, path, file string) {
	for lib, who := range owners {
		if (path == lib || strings.HasPrefix(path, strings.TrimSuffix(lib, "/")+"/")) && !slices.Contains(strings.Fields(who), name) {
			t.Errorf("%s: only %s may import %s", file, who, lib)
		}
	}
}

func reach(pkgs map[string]*pkg, from, to string) string {
	for path := range pkgs[from].imports {
		dep, ours := strings.CutPrefix(path, module+"/")
		if ours && (dep == to || reach(pkgs, dep, to) != "") {
			return dep
		}
	}
	return ""
}

func readHouse(t *testing.T) map[string]*pkg {
	pkgs := map[string]*pkg{}
	for line := range strings.Lines(house) {
		left, right, ok := strings.Cut(line, "|")
		if !ok {
			continue
		}
		f := strings.Fields(left)
		n, err := strconv.Atoi(f[0])
		if err != nil {
			t.Fatal(err)
		}
		pkgs[f[1]] = &pkg{storey: n, may: strings.Fields(right), imports: map[string]string{}}
	}
	return pkgs
}

// walk reads every file but tests. It parses them itself: build tags hide nothing,
// and the test cache sees each edit.
func walk(t *testing.T, pkgs map[string]*pkg) {
	const root = "../.."
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && path != root && foreign(path) {
			return filepath.SkipDir
		}
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly|parser.ParseComments)
		if err != nil {
			return err
		}
		dir, _ := filepath.Rel(root, filepath.Dir(path))
		p := pkgs[filepath.ToSlash(dir)]
		if p == nil {
			t.Errorf("%s: its package is not in the house", path)
			return nil
		}
		p.add(f, path)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// foreign says whether a folder is none of the program's, as for the go command: hidden, test
// data, or a module of its own.
func foreign(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "go.mod"))
	base := filepath.Base(dir)
	return strings.HasPrefix(base, ".") || base == "testdata" || err == nil
}

func (p *pkg) add(f *ast.File, path string) {
	if f.Doc != nil {
		p.comment++
	}
	for _, s := range f.Imports {
		imp, _ := strconv.Unquote(s.Path.Value)
		p.imports[imp] = path
	}
}

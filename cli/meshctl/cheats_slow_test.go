//go:build slow

package main

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"idlemesh/cli/internal/proctest"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/sandbox/sandboxtest"
)

// A checkedMesh has a gateway with the default settings for checks, and a funded tenant.
type checkedMesh struct {
	*proctest.Mesh
	addr   string   // of the gateway
	submit []string // the arguments that submit the test's module
}

func newCheckedMesh(t *testing.T, module []byte) *checkedMesh {
	m := &checkedMesh{Mesh: proctest.New(t), addr: proctest.Addr(t)}
	m.submit = []string{"submit", m.WriteFile("module.wasm", module), "--max-price", "100"}
	// At the default price, the small model's tasks would cost nothing.
	m.Init("gateway", "--addr", m.addr, "--parameter", "reserve_ucr_per_hour=100000000")
	m.StartNode("gateway", "--gateway", "--keeper")
	m.AddTenant("tenant", 1000)
	return m
}

// storyModel returns stories260K from IDLEMESH_TESTDATA. Without that data, it returns random weights of about the
// same shape, which suffice because a check compares kernel results and not text.
func storyModel(t *testing.T) []byte {
	if data := os.Getenv("IDLEMESH_TESTDATA"); data != "" {
		return modeltest.Stories(t, filepath.Join(data, "models"), gguf.Q8)
	}
	var file bytes.Buffer
	random := modeltest.Model{
		Family: "llama", Dim: 64, Hidden: 192, Layers: 5, Heads: 8, KVHeads: 4, Head: 8, Vocab: 512, Type: gguf.Q8,
	}
	if err := random.Write(&file); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

// provider starts a provider, and returns its ID once a job could run on it.
func (m *checkedMesh) provider(home string, flags ...string) (id string) {
	m.Run(home, "mesh", "join", m.Join)
	m.StartCPUProvider(home, append([]string{"--floor", "0"}, flags...)...)
	id = m.NodeID(home)
	m.AwaitOutput(`"fit": 1`, "tenant", slices.Concat(m.submit, []string{"--dry-run", "--node", id, "-o", "json"})...)
	return id
}

// A checkedResult is the part of the output of submit and job get that concerns checks.
type checkedResult struct {
	Job, State, Stdout string
	Price              record.Amount `json:"price_ucr"`
	Attempt            int
	Check              verdict
	Rejected           []verdict
	Tasks              []checkedResult
}

type verdict struct {
	Result        string
	Entry, Rounds int
	Refund        record.Amount `json:"refunded_ucr"`
	Call          int           `json:"kernel_call"`
}

// TestCheats runs a provider that cheats until it is caught.
//
// Slow: It runs jobs on a mesh of processes until a sampled check finds the cheat.
func TestCheats(t *testing.T) { catchCheats(t, "skipped-matmuls") }

// Slow: It repeats TestCheats for each kind of cheat, and some take hundreds of jobs to find.
func TestEveryCheat(t *testing.T) {
	catchCheats(t, slices.Sorted(maps.Keys(meshtest.ModelCheats()))...)
}

func catchCheats(t *testing.T, names ...string) {
	t.Parallel()
	m := newCheckedMesh(t, sandboxtest.Example(t, "generate", "-buildmode=c-shared"))
	m.submit = append(m.submit, "--input", "model="+m.WriteFile("model.gguf", storyModel(t)))
	honest := m.provider("honest")
	var right checkedResult
	m.Decode(&right, "tenant", m.story(400, "--verify", "--node", honest)...)
	if right.Check.Result != "passed" || right.Price == 0 {
		t.Fatalf("the honest provider: %+v", right)
	}
	for _, name := range names {
		m.catch(name)
	}
	m.Run("tenant", "ledger", "verify")
}

func (m *checkedMesh) story(tokens int, flags ...string) []string {
	args := []string{"--", "-prompt", "Once", "-temperature", "0", "-steps", fmt.Sprint(tokens)}
	return slices.Concat(m.submit, flags, args)
}

// modify gives a party a copy of meshctl that has the named cheat.
func (m *checkedMesh) modify(party, cheat string) {
	program := m.Path(cheatDir+cheat, "meshctl")
	m.Check(os.Mkdir(filepath.Dir(program), 0o700))
	m.MustExec(m.Tool("cp", m.Program, program))
	m.SetProgram(party, program)
}

// catch gives a cheating provider jobs, every fourth of them large, until one fails its check.
func (m *checkedMesh) catch(name string) {
	m.modify(name, name)
	id := m.provider(name)
	defer m.StopNode(name, syscall.SIGTERM)
	for n := 1; n < 2000; n++ {
		tokens := 60
		if n%4 == 0 {
			tokens = 400
		}
		job := m.Run("tenant", m.story(tokens, "--node", id, "--detach", "-o", "name")...)
		var got checkedResult
		m.Until("the check", func() bool {
			m.Decode(&got, "tenant", "job", "get", job)
			x := got.Tasks[0]
			return len(x.Rejected) > 0 || got.State != "running" && x.Check.Result != "" && x.Check.Result != "pending"
		})
		task := got.Tasks[0]
		if v := append(task.Rejected, task.Check)[0]; v.Result == "failed" {
			m.Logf("%s: caught at job %d, at kernel call %d in %d rounds; %d of %d µcredits refunded",
				name, n, v.Call, v.Rounds, v.Refund, task.Price)
			if v.Refund != task.Price || v.Call == 0 {
				m.Errorf("%s: %+v", name, task)
			}
			if offers := m.Run("tenant", "market", "offers"); !strings.Contains(offers, "suspended") {
				m.Errorf("%s is not listed as suspended:\n%s", name, offers)
			}
			m.Run("tenant", "job", "cancel", job)
			return
		}
	}
	m.Errorf("%s was never caught", name)
}

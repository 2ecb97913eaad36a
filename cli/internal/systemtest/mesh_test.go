//go:build slow && linux

// Package systemtest tests meshctl from the outside, with real networks, drivers, browsers and earlier releases.
//
// All of its tests are slow, because they run meshes of processes in real time. They read only what the commands print.
package systemtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"testing"
	"time"

	"idlemesh/cli/internal/proctest"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/ledger/record"
)

func TestMain(m *testing.M) { proctest.Main(m, nil) }

// These are the parties that most tests have.
const (
	gateway  = proctest.Gateway
	provider = "provider"
	tenant   = "tenant"
)

// A mesh reads jobs, offers and the ledger as the tenant sees them.
type mesh struct{ *proctest.Mesh }

func newMesh(t *testing.T) mesh { return mesh{proctest.New(t)} }

// A job is the output of `job get`.
type job struct {
	State string
	Ended any
	Spent record.Amount `json:"spent_ucr"`
	Tasks []task
}

type task struct {
	Attempt  int
	Provider string
	Price    record.Amount `json:"price_ucr"`
	Rate     record.Amount `json:"rate_ucr_per_gpu_hour"`
	Device   struct{ Model, Backend string }
	Check    struct{ Result string }
	Receipt  struct {
		End     string
		Exit    int
		Relaxed bool
		Usage   struct {
			FLOP uint64
			Work time.Duration `json:"work_ns"`
		}
	}
}

func (t task) succeeded() bool { return t.Receipt.End == "exited" && t.Receipt.Exit == 0 }

// priceOf returns the price of some work at the task's rate.
func (t task) priceOf(work time.Duration) record.Amount {
	return record.Amount(math.Ceil(float64(t.Rate) * work.Hours()))
}

// all reports whether the job has tasks, and a condition holds for each.
func (j job) all(holds func(task) bool) bool {
	return len(j.Tasks) > 0 && !slices.ContainsFunc(j.Tasks, func(t task) bool { return !holds(t) })
}

// detach submits a job and returns its ID.
func (m mesh) detach(args ...string) string {
	m.Helper()
	return m.Run(tenant, append([]string{"submit", "--detach", "-o", "name"}, args...)...)
}

func (m mesh) job(id string) (j job) {
	m.Helper()
	m.Decode(&j, tenant, "job", "get", id)
	return j
}

func (m mesh) latestJob(party string) (j job) {
	m.Helper()
	m.Decode(&j, party, "job", "get")
	return j
}

// awaitJob waits until a job meets a condition. It outlasts a gateway that is restarting.
func (m mesh) awaitJob(id string, holds func(job) bool) (j job) {
	m.Helper()
	m.Until("job "+id, func() bool {
		j = job{}
		return m.tryDecode(&j, "job", "get", id) && holds(j)
	})
	return j
}

// tryDecode reports whether a command of the tenant prints JSON, whatever its exit code is.
func (m mesh) tryDecode(v any, args ...string) bool {
	out, _ := m.Try(tenant, append(args, "-o", "json")...)
	return json.Unmarshal([]byte(out), v) == nil
}

// count returns the length of the list that a command of the tenant prints, or -1 if it prints none.
func (m mesh) count(args ...string) int {
	var list []any
	if !m.tryDecode(&list, args...) {
		return -1
	}
	return len(list)
}

func (m mesh) offers() int { return m.count("market", "offers") }

// entries counts the ledger's entries of a type.
func (m mesh) entries(kind string, flags ...string) int {
	return m.count(append([]string{"ledger", "query", "--limit", "1000", "--type", kind}, flags...)...)
}

// A device is a part of the output of `node status`.
type device struct {
	Exact bool
	Offer struct{ State string }
}

func (m mesh) devices(party string) []device {
	var status struct{ Devices []device }
	m.Decode(&status, party, "node", "status")
	return status.Devices
}

// fails requires a command to end with an exit code, and with an error that matches a pattern.
func (m mesh) fails(code int, pattern, party string, args ...string) {
	m.Helper()
	r := m.Exec(m.Command(party, args...))
	if r.Code != code {
		m.Fatalf("%q exits with %d, want %d: %s", args, r.Code, code, r.Stderr)
	}
	m.Match(r.Stderr, pattern)
}

// tool runs another program that must succeed, and returns its standard output.
func (m mesh) tool(program string, args ...string) string {
	m.Helper()
	return m.MustExec(m.Tool(program, args...)).Stdout
}

func (m mesh) remove(name string) {
	m.Helper()
	m.Check(os.Remove(m.Path(name)))
}

func (m mesh) exists(name string) bool {
	_, err := os.Stat(m.Path(name))
	return err == nil
}

// testdata returns the absolute path of one of this package's files.
func (m mesh) testdata(name string) string {
	return proctest.Source(m, "cli/internal/systemtest/testdata/"+name)
}

// randomModel writes a small language model with random weights, and returns its path.
func (m mesh) randomModel() string {
	var file bytes.Buffer
	m.Check(modeltest.Small("llama", gguf.Q8).Write(&file))
	return m.WriteFile("random.gguf", file.Bytes())
}

// smallTraining returns the command that trains a new model for two steps.
func (m mesh) smallTraining(flags ...string) []string {
	submit := []string{"submit", "train", "--input", "text=" + proctest.Source(m, "LICENSE")}
	return slices.Concat(submit, flags, []string{"--", "-steps", "2", "-length", "16", "-batch", "2"})
}

func equal[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// await waits until read returns a value.
func await[T comparable](m mesh, want T, read func() T) {
	m.Helper()
	m.AwaitMatch(`\A`+regexp.QuoteMeta(fmt.Sprint(want))+`\z`, func() string { return fmt.Sprint(read()) })
}

// get returns the reply to an HTTP request, or status 0 if there is none.
func get(url string) (status int, body []byte) {
	reply, err := http.Get(url)
	if err != nil {
		return 0, nil
	}
	defer reply.Body.Close()
	body, _ = io.ReadAll(reply.Body)
	return reply.StatusCode, body
}

// wrap makes a command run through another program.
func (m mesh) wrap(cmd *exec.Cmd, wrapper ...string) {
	path, err := exec.LookPath(wrapper[0])
	m.Check(err)
	cmd.Path = path
	cmd.Args = append(wrapper, cmd.Args...)
}

//go:build slow

package node_test

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

var modelChecks = flag.Int("model-checks", 0, "least number of checks in TestHonestModelRunsPass")

// A slowCPU waits before each command list, so that a failure can interrupt a task.
type slowCPU struct{ device.Backend }

func (s slowCPU) Launch(stop <-chan struct{}, list []kernel.Command) error {
	time.Sleep(10 * time.Millisecond)
	return s.Backend.Launch(stop, list)
}

func slowWorker(ctx context.Context) (*sandbox.Process, error) {
	return worker.InProcessWith(ctx, func(_ string, quota uint64) (*device.Device, error) {
		return device.New(slowCPU{cpu.New(quota)}, quota), nil
	})
}

// A modelMesh runs a trained language model on two honest providers, and counts the checks.
type modelMesh struct {
	*testing.T
	*meshtest.Mesh
	tenant         *client.Client
	owner          *client.Client // of the cheaper provider
	generate, chat client.Request
	rng            *rand.Rand

	checks, resumed, adopted, batched int
}

// Every task of a trained model passes its check, whether it was batched, preempted or adopted by another gateway.
//
// Slow: This campaign generates text with a trained model for every check.
func TestHonestModelRunsPass(t *testing.T) {
	data := os.Getenv("IDLEMESH_TESTDATA")
	if data == "" || *modelChecks == 0 {
		t.Skip("this campaign runs in real time, and needs IDLEMESH_TESTDATA and -model-checks")
	}
	weights := modeltest.Stories(t, filepath.Join(data, "models"), gguf.Q8)
	r := client.Request{MaxPrice: meshtest.Price, MaxTotal: meshtest.Price / 10,
		Retries: 10, Preemptions: 100, Verify: true, Inputs: []client.Input{{
			Name: "model", Open: func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(weights)), nil },
		}}}
	m := &modelMesh{generate: r, chat: r, rng: rand.New(rand.NewPCG(1, 1))}
	m.generate.Module, m.generate.Shards = meshtest.BuildExample(t, "generate", "c-shared"), 8
	m.chat.Module, m.chat.Service = meshtest.BuildExample(t, "chat", "exe"), true
	m.chat.Args = []string{"-context", "256", "-cache", "2048"}
	m.start(t)
	for m.checks < *modelChecks && !t.Failed() {
		m.runWith(m.preempt)
		m.runWith(m.failOver)
		for range 84 {
			m.serveBatch()
		}
		t.Logf("%d checks: %d of resumed tasks, %d in adopted jobs, and %d of services with batches",
			m.checks, m.resumed, m.adopted, m.batched)
	}
	if m.resumed == 0 || m.adopted == 0 {
		t.Error("no task was resumed, or no job was adopted")
	}
	m.Verify()
}

func (m *modelMesh) start(t *testing.T) {
	owner, sellers := meshtest.NewKey(t), []*meshtest.Node{cpuSeller(1, nil), cpuSeller(2, nil)}
	for _, s := range sellers {
		s.Config.Workers.Start, s.Config.Operator = slowWorker, owner.ID()
	}
	sellers[0].Config.SaveEvery = 24 * time.Millisecond // Only this one is preempted, and snapshots are large.
	m.T, m.Mesh = t, checkedMesh(t, 3, 2, sellers...)
	m.tenant, m.owner = m.FundedClient(), m.Client(owner, sellers[0])
}

// runWith generates text, and calls fault at a random time in the run.
func (m *modelMesh) runWith(fault func(job record.Ref) (repair func())) {
	r := m.generate
	r.Args = []string{"-prompt", "Once", "-steps", "120", "-seed", fmt.Sprint(1 + m.rng.Uint32())}
	job := submit(m.T, m.tenant, r)
	until(m.T, m.tenant, job, wire.Progress)
	time.Sleep(time.Duration(m.rng.IntN(500)) * time.Millisecond)
	repair := fault(job)
	m.count(job, int(r.Shards))
	repair()
}

// preempt pauses the cheaper provider whenever one of its tasks is far enough to have a snapshot.
func (m *modelMesh) preempt(job record.Ref) func() {
	seller := m.Sellers[0].Key.ID()
	for running := true; running; time.Sleep(50 * time.Millisecond) {
		running = false
		for x, err := range m.tenant.Tasks(m.Context(), job) {
			must(m.T, err)
			running = running || x.Receipt == nil
			if x.State == "running" && x.Node == seller && x.Attempt < 3 && x.Done > x.Total/2 {
				orFatal(m.owner.Wish(m.Context(), seller, uint8(policy.Pause)))(m.T)
				orFatal(m.owner.Wish(m.Context(), seller, uint8(policy.Sell)))(m.T)
				break
			}
		}
	}
	return func() {}
}

func (m *modelMesh) failOver(job record.Ref) func() {
	supervisor := m.Gate
	if jobInfo(m.T, m.tenant, job).Terms.Gateways()[0] != supervisor.Key.ID() {
		supervisor = m.Keepers[0]
	}
	supervisor.Cut(true)
	return func() {
		supervisor.Cut(false)
		time.Sleep(5 * time.Second)
	}
}

// serveBatch starts a replica, adds sequences to its batch over several calls, and cancels it.
func (m *modelMesh) serveBatch() {
	job, tokens := submit(m.T, m.tenant, m.chat), 0
	until(m.T, m.tenant, job, wire.Leased)
	for n := range uint64(6) {
		request := protocol.Request{Text: "Once upon a time", MaxTokens: 10 + m.rng.IntN(30)}
		request.Sampling = protocol.Sampling{Seed: m.rng.Uint64(), Temperature: 0.8, TopP: 1}
		call := protocol.Call{Number: n + 1, Steps: 1 + m.rng.IntN(8)}
		for id := range uint64(2) {
			call.Start = append(call.Start, protocol.Start{ID: 2*n + id + 1, Request: protocol.Encode(request)})
		}
		reply := orFatal(m.tenant.Call(m.Context(), job, protocol.Encode(call)))(m.T)
		for _, e := range orFatal(protocol.Decode[protocol.Reply](reply))(m.T).Events {
			if e.Kind == protocol.Wrote {
				tokens++
			}
		}
	}
	must(m.T, m.tenant.Cancel(m.Context(), job))
	if tokens < 12 {
		m.Errorf("the replica wrote %d tokens", tokens)
	}
	m.count(job, 1)
	m.batched++
}

// count waits for a job, and requires one passed check for each task's last attempt. A preempted attempt may have one
// too, but no attempt may have two.
func (m *modelMesh) count(job record.Ref, tasks int) {
	watchToEnd(m.T, m.tenant, job)
	for x, err := range m.tenant.Tasks(m.Context(), job) {
		must(m.T, err)
		m.awaitFinalCheck(job, x)
		if x.Receipt != nil && x.Receipt.Value.Before != nil {
			m.resumed++
		}
	}
	verdicts := orFatal(m.tenant.Checks(m.Context(), job))(m.T).Verdicts
	shards, leases := map[uint32]bool{}, map[record.Ref]bool{}
	for _, v := range verdicts {
		m.checks++
		shards[v.Shard], leases[v.Lease] = true, true
		if v.Result != record.CheckPassed {
			m.Errorf("%s: %+v", job.JobID(), v)
		}
	}
	if len(shards) != tasks || len(leases) != len(verdicts) {
		m.Errorf("%s has %d tasks, and the checks %+v", job.JobID(), tasks, verdicts)
	}
	if entries(m.T, m.tenant, job)[record.TypeAdopt] > 0 {
		m.adopted += len(verdicts)
	}
}

// awaitFinalCheck waits until a task's last attempt is checked, because a cancelled job ends before that.
func (m *modelMesh) awaitFinalCheck(job record.Ref, task wire.TaskInfo) {
	isOfTask := func(v client.CheckReport) bool { return v.Shard == task.Shard && v.Attempt == task.Attempt }
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if slices.ContainsFunc(orFatal(m.tenant.Checks(m.Context(), job))(m.T).Verdicts, isOfTask) {
			return
		}
	}
	m.Errorf("%s: attempt %d of task %d has no check", job.JobID(), task.Attempt, task.Shard)
}

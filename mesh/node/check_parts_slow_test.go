//go:build slow

package node_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"idlemesh/gpu/device"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

var partsTaskTime = flag.Duration("parts-task", time.Second, "provider's time for a task of TestSlowGatewayChecksParts")

const (
	partsSlowdown = 100 // of the gateway's device
	partsVocab    = 512
)

// A timedDevice counts the multiply-adds of its matmuls, and waits a fixed time for each.
type timedDevice struct {
	work        atomic.Int64
	picoseconds atomic.Int64 // for each multiply-add
}

type timedBackend struct {
	device.Backend
	*timedDevice
}

func (b timedBackend) Launch(stop <-chan struct{}, list []kernel.Command) error {
	var work int64
	for _, c := range list {
		if (meshtest.Call{Command: c}).IsMatmul() {
			work += int64(c.M) * int64(c.N) * int64(c.K)
		}
	}
	b.work.Add(work)
	select {
	case <-stop:
	case <-time.After(time.Duration(work * b.picoseconds.Load() / 1000)):
	}
	return b.Backend.Launch(stop, list)
}

func (d *timedDevice) workers(cheat meshtest.Cheat) sandbox.StartFunc {
	return func(ctx context.Context) (*sandbox.Process, error) {
		return worker.InProcessWith(ctx, func(name string, quota uint64) (*device.Device, error) {
			if name == device.Replay { // The check of a service's bill computes nothing, so it takes no device's time.
				return device.Open(name, quota)
			}
			return device.New(timedBackend{cheat.Backend(quota), d}, quota), nil
		})
	}
}

// A partsCase is a job that can be divided, and a device that gets one part in ten wrong.
type partsCase struct {
	request client.Request
	cheat   meshtest.Cheat
	use     func(*testing.T, *client.Client, record.Ref) // calls and ends a service; nil for other jobs
	// scale divides the speed of the reference GPU, so that a tiny model has the work for many commitments.
	scale uint64
}

func tinyModel(t *testing.T) client.Input {
	var file bytes.Buffer
	must(t, modeltest.Model{
		Family: "llama", Dim: 32, Hidden: 64, Layers: 1, Heads: 2, KVHeads: 2, Head: 16, Vocab: partsVocab, Type: gguf.F32,
	}.Write(&file))
	return bytesInput("model", file.Bytes())
}

// overwrite makes one value of a call's result larger than all others.
func overwrite(c meshtest.Call) error {
	if err := c.Honest(); err != nil {
		return err
	}
	return c.Edit(false, func(b []byte) { binary.LittleEndian.PutUint32(b[4*7:], math.Float32bits(1e6)) })
}

func replicaCase(t *testing.T) partsCase {
	const completions, batch, tokens = 400, 8, 12
	rows := 0
	return partsCase{
		request: client.Request{Module: meshtest.BuildExample(t, "chat", "exe"), Service: true,
			Inputs: []client.Input{tinyModel(t)}, Args: []string{"-context", "64", "-cache", "1024"}},
		// One token changes among as many as ten completions have.
		cheat: meshtest.Cheat(overwrite).When(func(c meshtest.Call) bool {
			if !c.IsMatmul() || c.N != partsVocab {
				return false
			}
			before := rows
			rows += int(c.M)
			return before/(10*tokens) != rows/(10*tokens)
		}),
		use: func(t *testing.T, c *client.Client, job record.Ref) {
			until(t, c, job, wire.Leased)
			var call protocol.Call
			for id, running := uint64(0), 0; id < completions || running > 0; {
				for call = (protocol.Call{Number: call.Number + 1, Steps: tokens}); running < batch && id < completions; id++ {
					r := protocol.Request{Tokens: []int32{300 + int32(id%200), 280}, MaxTokens: tokens}
					r.Sampling = protocol.Sampling{Seed: id, Temperature: 0.8, TopP: 1}
					call.Start, running = append(call.Start, protocol.Start{ID: id, Request: protocol.Encode(r)}), running+1
				}
				reply := orFatal(c.Call(t.Context(), job, protocol.Encode(call)))(t)
				for _, e := range orFatal(protocol.Decode[protocol.Reply](reply))(t).Events {
					if e.Kind >= protocol.Invalid {
						t.Fatalf("the replica refuses a request: %s", e.Text)
					} else if e.Kind >= protocol.Stopped {
						running--
					}
				}
			}
			must(t, c.Cancel(t.Context(), job))
		},
	}
}

func batchCase(t *testing.T) partsCase {
	const samples, n = 400, 32
	rng := rand.New(rand.NewPCG(1, 1))
	random := func(name string) onnx.Tensor {
		values := make([]float32, n*n)
		for i := range values {
			values[i] = rng.Float32()
		}
		return onnx.FromFloat32(name, []int{n, n}, values)
	}
	model := onnxtest.Graph{Inputs: onnxtest.Values(onnx.Float32, "x"), Outputs: onnxtest.Values(onnx.Float32, "y"),
		Weights: []onnx.Tensor{random("w")}, Code: "y = MatMul x w"}
	dir := fstest.MapFS{}
	for i := range samples {
		var file bytes.Buffer
		must(t, onnx.WriteNPY(&file, random("x")))
		dir[fmt.Sprint(i, ".npy")] = &fstest.MapFile{Data: file.Bytes()}
	}
	return partsCase{
		request: client.Request{Module: meshtest.BuildExample(t, "onnx", "exe"),
			Inputs: []client.Input{bytesInput("model.onnx", model.Model()), {Name: "x", Dir: dir}}},
		cheat: meshtest.Cheat(overwrite).When(func(c meshtest.Call) bool { return c.IsMatmul() && c.Matmuls%10 == 0 }),
	}
}

func fineTuneCase(t *testing.T) partsCase {
	steps, updating := 0, false
	data := strings.Repeat(`{"prompt": "one two", "completion": " three"}`+"\n", 40)
	return partsCase{
		request: client.Request{Module: meshtest.BuildExample(t, "finetune", "c-shared"),
			Inputs: []client.Input{tinyModel(t), bytesInput("data", []byte(data))},
			Args:   []string{"-steps", "400", "-batch", "1", "-length", "32", "-rank", "2", "-holdout", "0"}},
		scale: 50_000 * uint64(max(*partsTaskTime/(30*time.Second), 1)), // This gives at least 30 intervals.
		cheat: meshtest.Cheat(func(meshtest.Call) error { return nil }).When(func(c meshtest.Call) bool {
			if updating && c.IsMatmul() {
				steps, updating = steps+1, false
			}
			updating = updating || c.Op == kernel.AdamW
			return steps%10 == 9 && c.Op == kernel.AdamW
		}),
	}
}

// A gateway whose device has a hundredth of the only provider's speed finds a fault in one part of ten.
//
// Slow: It builds three modules, and runs in real time. The gateway tries each whole task for a minute.
func TestSlowGatewayChecksParts(t *testing.T) {
	var wg sync.WaitGroup // The cases mostly wait, so more of them can run at once than -parallel allows.
	defer wg.Wait()
	for name, newCase := range map[string]func(*testing.T) partsCase{
		"replica": replicaCase, "batch": batchCase, "fine-tune": fineTuneCase,
	} {
		wg.Go(func() { t.Run(name, func(t *testing.T) { newCase(t).run(t) }) })
	}
}

func (tc partsCase) run(t *testing.T) {
	var provider, gateway timedDevice
	var cheating atomic.Bool
	p := cpuSeller(1, nil)
	p.Config.Workers.Start = provider.workers(tc.cheat.When(func(meshtest.Call) bool { return cheating.Load() }))
	p.Config.SaveEvery = *partsTaskTime / 30
	p.Config.Workers.Device = "cpu"
	if tc.scale > 0 { // Without a benchmark, a device may not bill more than the reference GPU's work.
		p.Config.Gauge = 100 * time.Millisecond
	}
	m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Params: func(p *record.Params) {
		d, scale := record.ParamsAt(record.LatestLevel), max(tc.scale, 1)
		p.Fee, p.Newcomers = d.Fee, d.Newcomers
		p.FLOPS, p.Bandwidth = d.FLOPS/scale, d.Bandwidth/scale
	}}, p)
	m.Gate.Config.Bundled = func(context.Context, string) ([]byte, error) { return tc.request.Module, nil }
	m.Gate.Tamper(gateway.workers(meshtest.Call.Honest))
	c := m.FundedClient()

	// The first task takes no time, and the gateway's repetition shows how much work there is. The provider's count
	// also includes its benchmark and its self-test.
	if v, _ := tc.check(t, c); v.Result != record.CheckPassed || v.Parts != 0 {
		t.Fatalf("a task that the gateway can repeat whole: %+v", v)
	}
	picoseconds := int64(*partsTaskTime) * 1000 / gateway.work.Swap(0)
	provider.picoseconds.Store(picoseconds)
	gateway.picoseconds.Store(picoseconds * partsSlowdown)
	provider.work.Store(0)

	v, _ := tc.check(t, c)
	share := 100 * float64(gateway.work.Load()) / float64(provider.work.Load())
	t.Logf("an honest task passes on %d parts, for %.1f %% of its work", v.Parts, share)
	// In a short task, the minute for the attempt at the whole of it is a large share.
	if v.Result != record.CheckPassed || v.Parts == 0 || share > 5 && *partsTaskTime >= 2*time.Minute {
		t.Fatalf("the honest task: %+v", v)
	}

	cheating.Store(true)
	for task := 1; task <= record.ProbationChecks-2; task++ {
		if v, after := tc.check(t, c); v.Result != record.CheckPassed {
			price := priceOfLease(t, c, v)
			t.Logf("task %d of the cheat is %v, %v after its end, on %d parts", task, v.Result, after, v.Parts)
			if !v.Result.Refunds() || v.Refund != price || price == 0 {
				t.Errorf("the check of a task of %v: %+v", price, v)
			}
			m.Verify()
			return
		}
	}
	t.Error("the cheat was not caught")
}

// check runs the case's job. It returns the first verdict, and the time from the settlement to that verdict.
func (tc partsCase) check(t *testing.T, c *client.Client) (client.CheckReport, time.Duration) {
	r := tc.request
	r.MaxPrice, r.MaxTotal, r.Limits.Wall = meshtest.Price, meshtest.Price/10, 3_600_000
	job := submit(t, c, r)
	if tc.use != nil {
		tc.use(t, c, job)
	}
	for entries(t, c, job)[record.TypeSettle] == 0 {
		time.Sleep(time.Second)
	}
	for settled := time.Now(); time.Since(settled) < 5*time.Minute+20**partsTaskTime; time.Sleep(time.Second) {
		if list := orFatal(c.Checks(t.Context(), job))(t).Verdicts; len(list) > 0 {
			after := time.Since(settled).Round(time.Second)
			must(t, c.Cancel(t.Context(), job))
			return list[0], after
		}
	}
	t.Fatalf("no verdict on %+v", jobInfo(t, c, job))
	return client.CheckReport{}, 0
}

func priceOfLease(t *testing.T, c *client.Client, v client.CheckReport) record.Amount {
	events := watchToEnd(t, c, v.Job)
	i := slices.IndexFunc(events, func(e wire.JobEvent) bool { return e.Kind == wire.Settled })
	if i < 0 {
		t.Fatalf("no settlement among %+v", events)
	}
	return events[i].Price
}

package node_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/gpu/device"
	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// tripling returns a job whose own kernel stores three times each item's number, and how its output must start.
func tripling() (client.Request, string) {
	const code = "\x00asm\x01\x00\x00\x00" + "\x01\x06\x01\x60\x02\x7f\x7f\x00" + "\x03\x02\x01\x00" +
		"\x07\x05\x01\x01k\x00\x00" + "\x0a\x0e\x01\x0c\x00\x20\x01\x20\x00\x41\x03\x6c\x36\x02\x00\x0b"
	const items, reportAt, codeAt = 4, 16, 16 + kernel.ReportSize
	data := make([]float32, codeAt/4)
	for word := range slices.Chunk([]byte(code), 4) {
		data = append(data, math.Float32frombits(binary.LittleEndian.Uint32(append(word, 0, 0, 0))))
	}
	at := func(offset uint64) kernel.Operand { return kernel.Operand{Buffer: 1, Type: kernel.I32, Offset: offset} }
	command := kernel.Command{
		Op: kernel.Custom, Dst: at(0), B: at(codeAt), C: at(reportAt), M: items, N: 1, L: uint32(len(code)),
		Params: [10]uint32{kernel.CustomFuel: 1 << 16},
	}
	module := meshtest.Program{Data: data, List: slices.Repeat([]kernel.Command{command}, 8), Steps: 2}.Wasm()
	r := client.Request{Module: module, MaxPrice: meshtest.Price, Retries: 3}
	r.Needs.Features = record.FeatureOwnKernels
	return r, "\x00\x00\x00\x00\x03\x00\x00\x00\x06\x00\x00\x00\x09\x00\x00\x00"
}

// dearGPU returns a seller that runs own kernels at a higher price than inexactSeller. It is inexact too, because a job
// would otherwise prefer it.
func dearGPU() *meshtest.Node {
	n := cpuSeller(2, nil)
	n.Config.Workers.Start = meshtest.Cheat(meshtest.Call.Honest).StartAsGPU
	n.Config.Policy.OwnKernels = policy.KernelsAllowed
	return n
}

// tripleOn runs the job of tripling, and returns the node that has finished it.
func tripleOn(t *testing.T, c *client.Client) record.NodeID {
	t.Helper()
	r, want := tripling()
	if c.IsTeam() {
		r.MaxPrice = 0
	}
	events, printed, _ := outcomeOf(t, c, submit(t, c, r))
	if !strings.HasPrefix(printed, want) {
		t.Fatalf("printed %.16x after %+v", printed, events)
	}
	for _, e := range slices.Backward(events) {
		if e.Kind == wire.Settled {
			return e.Receipt.By()
		}
	}
	return record.NodeID{}
}

func TestOwnKernelsRunOnlyWhereTheyAreAllowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gpu, other := inexactSeller(meshtest.Call.Honest), dearGPU()
		m := checkedMesh(t, 1, 1, gpu, other)
		owner := m.FundedClient()
		stranger := otherTenant(t, m, owner)
		if tripleOn(t, stranger) != other.Key.ID() {
			t.Error("a GPU runs a stranger's kernel by default")
		}
		r, _ := tripling()
		r.Needs.Node = gpu.Key.ID()
		if err := orFatal(stranger.Quote(t.Context(), r))(t).Err; err == nil || !strings.Contains(err.Text, "own-kernels") {
			t.Errorf("a job for the GPU gets %v", err)
		}
		ownNode(t, owner, gpu)
		time.Sleep(time.Second)
		if tripleOn(t, owner) != gpu.Key.ID() {
			t.Error("the GPU does not run its owner's kernel")
		}
		allowing := gpu.Config.Policy
		allowing.OwnKernels = policy.KernelsAllowed
		gpu.Sell(allowing)
		time.Sleep(time.Second)
		if tripleOn(t, stranger) != gpu.Key.ID() {
			t.Error("the GPU does not run a stranger's kernel although its policy allows that")
		}
	})
}

func TestGPUInATeamRunsOwnKernels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := newTeam(t, inexactSeller(meshtest.Call.Honest))
		tripleOn(t, joinTeam(t, m))
	})
}

// The cheat appeals, so the keeper runs the kernel that the disputed call carries.
func TestWrongResultOfAnOwnKernelIsFoundAndUpheld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cheat, honest := cpuSeller(1, meshtest.FlipBit(16)), cpuSeller(2, nil)
		c := checkedMesh(t, 1, 1, cheat, honest).FundedClient()
		r, want := tripling()
		r.Verify = true
		_, printed, checks := outcomeOf(t, c, submit(t, c, r))
		if len(checks) != 2 || checks[0].Result != record.CheckFailed || checks[1].Result != record.CheckPassed ||
			!strings.HasPrefix(printed, want) {
			t.Fatalf("printed %.16x after the checks %+v", printed, checks)
		}
		if v := awaitRuling(t, c, checks[0].Lease, 3*time.Minute).Value.Ruling.Verdict; v != record.Upheld {
			t.Errorf("the finding was %v", v)
		}
	})
}

// A cheat appeals, so the keeper runs the opening of the launch, which also holds the commands with its arguments.
func TestLaunchesAreCheckedAndDisputed(t *testing.T) {
	changeRow := meshtest.Cheat(func(c meshtest.Call) error {
		return errors.Join(c.Honest(), c.Edit(false, func(rows []byte) { rows[5]++ }))
	})
	for name, cheat := range map[string]meshtest.Cheat{"a changed row": changeRow, "inflated fuel": meshtest.InflateFuel} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const wrongCall = 18 // This launch ends the first search for a limit.
				isWrong := func(c meshtest.Call) bool { return meshtest.IsCountdown(c) && c.Index == wrongCall }
				c := checkedMesh(t, 1, 1, cpuSeller(1, cheat.When(isWrong)), cpuSeller(2, nil)).FundedClient()
				p, want := meshtest.Countdown(3)
				r := client.Request{Module: p.Wasm(), MaxPrice: meshtest.Price, Retries: 3, Verify: true}
				_, printed, checks := outcomeOf(t, c, submit(t, c, r))
				if len(checks) != 2 || checks[0].Result != record.CheckFailed || checks[1].Result != record.CheckPassed ||
					printed != want {
					t.Fatalf("printed %.16x after the checks %+v", printed, checks)
				}
				if bad := checks[0]; bad.Call == nil || bad.Fault != wrongCall {
					t.Errorf("call %d is wrong, and the finding is %+v", wrongCall, bad)
				}
				if v := awaitRuling(t, c, checks[0].Lease, 3*time.Minute).Value.Ruling.Verdict; v != record.Upheld {
					t.Errorf("the finding was %v", v)
				}
			})
		})
	}
}

func TestLaunchesOnAnInexactGPUPassTheirCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gpu := inexactSeller(meshtest.Call.Honest)
		gpu.Config.Policy.OwnKernels = policy.KernelsAllowed
		c := checkedMesh(t, 1, 1, gpu).FundedClient()
		p, _ := meshtest.Countdown(3)
		r := client.Request{Module: p.Wasm(), MaxPrice: meshtest.Price}
		if v := firstVerdict(t, c, submit(t, c, r), 10*time.Minute); !v.Result.Accepts() {
			t.Errorf("got %+v", v)
		}
	})
}

// isTripling tells the kernel of tripling from those of a compiler's test.
func isTripling(c meshtest.Call) bool { return c.Op == kernel.Custom && c.M == 4 && c.N == 1 }

func TestMiscompiledKernelStartsAgainAndStopsNothing(t *testing.T) {
	var hasFailed atomic.Bool
	wrong := meshtest.Cheat(func(meshtest.Call) error { return &device.Miscompilation{Blame: "k_0", Why: "it differs"} })
	synctest.Test(t, func(t *testing.T) {
		gpu := inexactSeller(wrong.When(func(c meshtest.Call) bool { return isTripling(c) && !hasFailed.Swap(true) }))
		gpu.Config.Policy.OwnKernels = policy.KernelsAllowed
		c := checkedMesh(t, 1, 1, gpu, dearGPU()).FundedClient()
		for range 2 {
			if tripleOn(t, c) != gpu.Key.ID() || !hasFailed.Load() {
				t.Error("the GPU has not finished the task after its fault")
			}
		}
	})
}

// The nodes of these tests do not benchmark, like that of single-node mode.
func TestFirstLeaseWithOwnKernelsTestsTheCompiler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wrong := meshtest.Cheat(func(meshtest.Call) error { return device.ErrNoOwnKernels })
		gpu := inexactSeller(wrong.When(func(c meshtest.Call) bool { return c.Op.IsOwn() && !isTripling(c) }))
		gpu.Config.Policy.OwnKernels = policy.KernelsAllowed
		if tripleOn(t, checkedMesh(t, 1, 1, gpu, dearGPU()).FundedClient()) == gpu.Key.ID() {
			t.Error("a GPU that fails the test has run the kernel")
		}
	})
}

func TestWrongCompilerCostsNoFineAndStopsOnlyOwnKernels(t *testing.T) {
	wrong := meshtest.Cheat(func(meshtest.Call) error { return fmt.Errorf("%w: item 3 differs", device.ErrCompiler) })
	synctest.Test(t, func(t *testing.T) {
		gpu := inexactSeller(wrong.When(isTripling))
		gpu.Config.Policy.OwnKernels = policy.KernelsAllowed
		other := dearGPU()
		c := checkedMesh(t, 1, 1, gpu, other).FundedClient()
		before := balanceOf(t, c, gpu.Key.ID())
		if tripleOn(t, c) != other.Key.ID() {
			t.Error("the other GPU has not taken the task over")
		}
		for row, err := range c.Query(t.Context(), wire.QueryRequest{Kind: record.TypeCheck}) {
			must(t, err)
			if check := orFatal(row.Open(record.TypeCheck))(t).Value.Check; !check.Result.Accepts() {
				t.Errorf("the ledger has the finding %+v", check)
			}
		}
		if after := balanceOf(t, c, gpu.Key.ID()); after.Free != before.Free || after.Earned+after.Held != 0 {
			t.Errorf("the GPU's balance went from %+v to %+v", before, after)
		}
		time.Sleep(time.Second)
		r, _ := tripling()
		r.Needs.Node = gpu.Key.ID()
		if err := orFatal(c.Quote(t.Context(), r))(t).Err; err == nil || !strings.Contains(err.Text, "no own kernels") {
			t.Errorf("the next job for the GPU gets %v", err)
		}
		r, want := adding(2, 10, 0)
		r.Needs.Node = gpu.Key.ID()
		if _, printed, _ := outcomeOf(t, c, submit(t, c, r)); printed != want {
			t.Errorf("another job on the GPU printed %.16x", printed)
		}
	})
}

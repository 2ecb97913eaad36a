package node_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// The inexact GPU is cheaper than the CPU.
func TestInexactDeviceGetsOnlyWhatNoExactOneMatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gpu, cpu := inexactSeller(meshtest.Call.Honest), cpuSeller(2, nil)
		m := checkedMesh(t, 1, 1, gpu, cpu)
		c := m.FundedClient()
		for name, tc := range map[string]struct {
			args  []string
			model string
			want  *meshtest.Node
		}{
			"both match":           {want: cpu},
			"only the GPU matches": {model: "test", want: gpu},
			"16-bit math":          {args: []string{"-math", "fast"}, want: cpu},
		} {
			r, _ := adding(2, 10, 0)
			r.Args, r.Needs.Model = tc.args, tc.model
			forecast := orFatal(c.Forecast(t.Context(), r))(t)
			events, _, checks := outcomeOf(t, c, submit(t, c, r))
			receipt, isInexact := first(events, wire.Settled).Receipt, tc.want == gpu
			if receipt.By() != tc.want.Key.ID() || receipt.Value.Relaxed != isInexact || forecast.Inexact != isInexact {
				t.Errorf("%s: the forecast is %+v, and the receipt %+v", name, forecast, receipt.Value)
			}
			if len(checks) != 1 || !checks[0].Result.Accepts() || (checks[0].Result == record.CheckClose) != isInexact {
				t.Errorf("%s: the checks are %+v", name, checks)
			}
		}
		r, _ := adding(2, 10, 0)
		r.Needs.Model, r.Exact = "test", true
		if err := orFatal(c.Quote(t.Context(), r))(t).Err; err == nil || !strings.Contains(err.Text, "self-test") {
			t.Errorf("a job that forbids inexact devices gets %v", err)
		}
	})
}

type withoutFloat64 struct{ device.Backend }

func (withoutFloat64) LacksArrayKernels() bool { return true }

func startWithoutFloat64(ctx context.Context) (*sandbox.Process, error) {
	return worker.InProcessWith(ctx, func(_ string, quota uint64) (*device.Device, error) {
		return device.New(withoutFloat64{cpu.New(quota)}, quota), nil
	})
}

func TestJobGets16BitsOnlyIfThatLosesItNoNodes(t *testing.T) {
	for _, hasFloat64 := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			seller := cpuSeller(1, nil)
			if !hasFloat64 {
				seller.Config.Workers.Start = startWithoutFloat64
			}
			c := checkedMesh(t, 1, 1, seller).FundedClient()
			r, _ := adding(2, 10, 0)
			r.Args = []string{"-math", "f16"}
			job := orFatal(c.Prepare(t.Context(), r))(t).Job
			if got := job.Value.Needs.Features&record.FeatureArrayKernels != 0; got != hasFloat64 {
				t.Errorf("with float64 %v, the job has the features %v", hasFloat64, job.Value.Needs.Features)
			}
			outcomeOf(t, c, submit(t, c, r))
		})
	}
}

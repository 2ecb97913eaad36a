package node_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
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
			"inexact math":         {args: []string{"-math", "fast"}, want: gpu},
			"exact math":           {args: []string{"--math=exact"}, want: cpu},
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

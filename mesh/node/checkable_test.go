package node_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// prepareWithMode prepares a job with another check mode than the client would choose.
func prepareWithMode(
	t *testing.T, m *meshtest.Mesh, c *client.Client, r client.Request, mode record.CheckMode,
) client.Signed {
	t.Helper()
	s := orFatal(c.Prepare(t.Context(), r))(t)
	s.Job.Value.Check = mode
	s.Job = orFatal(record.Sign(m.Tenant, s.Job.Value))(t)
	return s
}

func TestJobTooLargeForEveryCheckerIsUnchecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		m.Gate.Stop()
		m.Gate.Config.CheckMemory = 1 << 20
		m.Gate.Start()
		c := m.FundedClient()
		r := steps(1)
		for vram, want := range map[uint64]record.CheckMode{1 << 20: record.CheckSample, 2 << 20: record.Unchecked} {
			r.Limits.VRAM = vram
			isAnnounced := false
			r.Unchecked = func(_ string, isCertain bool) { isAnnounced = isCertain }
			f := orFatal(c.Forecast(t.Context(), r))(t)
			signed := orFatal(c.Prepare(t.Context(), r))(t).Job.Value.Check
			if f.Check != want || signed != want || strings.Contains(f.CheckNote, "memory") != (want == record.Unchecked) {
				t.Errorf("%d bytes: the forecast is %+v and the job has %v, want %v", vram, f, signed, want)
			}
			if isAnnounced != (want == record.Unchecked) {
				t.Errorf("%d bytes: the job is announced as unchecked: %t", vram, isAnnounced)
			}
		}
		var warning string
		r.Limits.VRAM, r.Unchecked = 0, func(why string, _ bool) { warning = why }
		p, _ := meshtest.Adder(1, 1)
		r.Module = p.Wasm()
		orFatal(c.Prepare(t.Context(), r))(t)
		limit := orFatal(c.CheckLimit(t.Context(), m.Gate.ID()))(t)
		if !strings.Contains(warning, "declares no") || limit.Uncovered != 1 || limit.Checked != 1<<20 {
			t.Errorf("without a size, the warning is %q, and the limit %+v", warning, limit)
		}
		r.Limits.VRAM = 2 << 20
		_, errOlderClient := c.Send(t.Context(), prepareWithMode(t, m, c, r, record.CheckAll))
		r.Verify = true
		_, errSubmit := c.Submit(t.Context(), r)
		for i, err := range []error{errOlderClient, errSubmit, orFatal(c.Forecast(t.Context(), r))(t).Refusal} {
			if !wire.Is(err, wire.NoMatch) || !strings.Contains(err.Error(), "cannot be verified") {
				t.Errorf("refusal %d: %v", i, err)
			}
		}
		checkBalances(t, m, c, 0, nil)
	})
}

func TestQuoteOfTheGatewaysOwnNodeIsUnchecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t)
		m.Gate.Stop()
		m.Gate.Config.Provider, m.Gate.Config.Workers.Device = true, "cpu"
		m.Gate.Start()
		time.Sleep(time.Minute)
		r, _ := adding(1, 1, 0)
		f := orFatal(m.FundedClient().Forecast(t.Context(), r))(t)
		if f.Check != record.Unchecked || f.CheckNote != wire.WhyOnlyGateway {
			t.Errorf("the quote has the checks %v, because %q", f.Check, f.CheckNote)
		}
	})
}

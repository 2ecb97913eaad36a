package node_test

import (
	"bytes"
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// A forgingConn changes the first response with the text "right" after the worker has traced it.
type forgingConn struct {
	io.ReadWriteCloser
	done bool
}

func (c *forgingConn) Read(p []byte) (int, error) {
	n, err := c.ReadWriteCloser.Read(p)
	if i := bytes.Index(p[:n], []byte("right")); i >= 0 && !c.done {
		c.done = copy(p[i:], "wrong") > 0
	}
	return n, err
}

// A provider computes and traces honestly, but signs and sends one other response among many.
func TestResponseThatIsNotInTheTraceIsRefunded(t *testing.T) {
	for text, want := range map[string]record.CheckResult{"right": record.CheckFailed, "other": record.CheckPassed} {
		synctest.Test(t, func(t *testing.T) {
			p := cpuSeller(1, nil)
			m := checkedMesh(t, 1, 1, p)
			p.Tamper(func(ctx context.Context) (*sandbox.Process, error) {
				w, err := worker.InProcess(ctx)
				if err == nil {
					w.Conn = &forgingConn{ReadWriteCloser: w.Conn}
				}
				return w, err
			})
			c := m.FundedClient()
			s := startService(t, m, c, 0, 1)
			s.awaitPath("direct")
			got := orFatal(c.Call(t.Context(), s.job, []byte(text)))(t)
			for range 20 {
				s.call(nil)
			}
			must(t, c.Cancel(t.Context(), s.job))
			time.Sleep(time.Minute)
			verdicts := orFatal(c.Checks(t.Context(), s.job))(t).Verdicts
			if len(verdicts) != 1 || verdicts[0].Result != want || (verdicts[0].Refund > 0) != want.Refunds() {
				t.Errorf("after the response %q, the checks are %+v", got, verdicts)
			}
			m.Verify()
		})
	}
}

package node_test

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

func TestLogsAndMetricsAreKeptWholeOrEndTheTask(t *testing.T) {
	const limit = 1 << 20
	for name, c := range map[string]struct {
		lines, length, metrics int
		end                    record.End
	}{
		"many lines":                {12_000, 10, 100, record.Exited},
		"long lines":                {3, 10_000, 1, record.Exited},
		"a log beyond the limit":    {300, 4000, 1, record.OverLimit},
		"a metric's name, likewise": {1, 1, sandbox.MaxMetricName + 1, record.OverLimit},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := meshtest.New(t, seller(10, 0)).FundedClient()
				job := submit(t, cl, client.Request{
					Module: meshtest.Logger(c.lines, c.length, c.metrics), MaxPrice: meshtest.Price,
					Limits: record.Limits{Output: limit}, Verify: c.end == record.Exited,
				})
				_, settled := follow(t, cl, job)
				r := settled.Receipt.Value
				if r.End != c.end {
					t.Fatalf("the task ends as %v", r.End)
				}
				if c.end != record.Exited {
					return
				}
				for info, err := range cl.Jobs(t.Context(), wire.JobsRequest{Prefix: job.String()}) {
					if err != nil || info.Err != nil || info.Reason != record.Finished {
						t.Errorf("the checked job ends as %v: %v, %v", info.Reason, info.Err, err)
					}
				}
				m := orFatal(cl.Manifest(t.Context(), r))(t)
				var log bytes.Buffer
				must(t, cl.Read(t.Context(), m.Log, 0, &log, nil))
				if got := bytes.Count(log.Bytes(), []byte("x")); got != c.lines*c.length || len(m.Metrics) != c.metrics {
					t.Errorf("the result has %d bytes of text and %d metrics", got, len(m.Metrics))
				}
			})
		})
	}
}

func TestLogIsKeptWholeWhileAGatewayIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lines = 12_000
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 2, Separate: true}, seller(10, 0))
		cl := m.FundedClient()
		for _, gateway := range []*meshtest.Node{m.Gate, m.Keepers[0]} {
			if gateway.Key.ID() != cl.Gateway() {
				gateway.Stop()
			}
		}
		time.Sleep(time.Second)
		job := submit(t, cl, client.Request{Module: meshtest.Logger(lines, 1, 1), MaxPrice: meshtest.Price})
		_, settled := follow(t, cl, job)
		manifest := orFatal(cl.Manifest(t.Context(), settled.Receipt.Value))(t)
		var log bytes.Buffer
		must(t, cl.Read(t.Context(), manifest.Log, 0, &log, nil))
		if got := bytes.Count(log.Bytes(), []byte("x")); got != lines {
			t.Errorf("the log has %d of %d lines", got, lines)
		}
	})
}

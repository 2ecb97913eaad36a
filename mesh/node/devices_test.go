package node_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
	"idlemesh/sandbox/worker"
)

// server returns a provider with three unlike simulated GPUs, and their sensors.
func server() (*meshtest.Node, *[3]fakeSensor) {
	n, sensors := seller(10, 0), new([3]fakeSensor)
	n.Config.Workers.Devices = []string{"sim:rtx4090", "sim:a100", "sim:h100"}
	for i := range sensors {
		n.Config.Devices = append(n.Config.Devices, provider.Device{Sensor: &sensors[i]})
	}
	return n, sensors
}

// settledOn waits for a job. It returns the sorted models of its settled attempts, and what they cost.
func settledOn(t *testing.T, c *client.Client, job record.Ref) (models string, lost int, paid record.Amount) {
	var list []string
	for _, e := range until(t, c, job, wire.Ended) {
		switch e.Kind {
		case wire.Settled:
			list, paid = append(list, e.Receipt.Value.Device.Model), paid+e.Price
		case wire.Lost:
			lost++
		}
	}
	slices.Sort(list)
	return strings.Join(list, " "), lost, paid
}

func TestEachDeviceHasItsOwnPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := server()
		n.Config.Policy.Devices = map[string]policy.Policy{
			"sim:a100": {Floor: 1000 * meshtest.Price}, "sim:h100": {Tenants: []record.NodeID{{1}}},
		}
		m := meshtest.New(t, n)
		c, r := m.FundedClient(), steps(3)
		r.Shards = 3
		if models, _, _ := settledOn(t, c, submit(t, c, r)); models != "rtx4090 rtx4090 rtx4090" {
			t.Errorf("settled on %s, although one GPU is too expensive and one serves another tenant", models)
		}
	})
}

// A faultyConn is the pipe to a worker, which can be made to report that its device has failed.
type faultyConn struct {
	io.ReadWriteCloser
	frames *io.PipeReader
}

func (c faultyConn) Read(p []byte) (int, error) { return c.frames.Read(p) }
func (c faultyConn) Close() error               { return errors.Join(c.frames.Close(), c.ReadWriteCloser.Close()) }

// startFaulty starts workers whose next usage report becomes a fault once fail is set.
func startFaulty(fail *atomic.Bool) sandbox.StartFunc {
	return func(ctx context.Context) (*sandbox.Process, error) {
		p, err := worker.InProcess(ctx)
		if err != nil {
			return nil, err
		}
		r, w := io.Pipe()
		from, to := frame.NewConn(p.Conn), frame.NewConn(struct {
			io.Reader
			io.WriteCloser
		}{nil, w})
		p.Conn = faultyConn{p.Conn, r}
		go func() {
			defer w.Close()
			for f, err := from.Receive(); err == nil; f, err = from.Receive() {
				if f.Type == frame.TypeUsage && fail.Swap(false) {
					to.Send(frame.TypeFault, 0, frame.Fault{Why: "error 700"})
				} else if to.SendBody(f.Type, f.Run, f.Body) != nil {
					return
				}
			}
		}()
		return p, nil
	}
}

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
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/provider"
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

// Selling several devices needs no feature level, because the ledger's records are unchanged.
func TestOwnerReclaimsOneOfSeveralDevices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, sensors := server()
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Level: record.LevelBase}, n)
		c, r := m.FundedClient(), steps(30)
		r.Shards = 3
		job := submit(t, c, r)
		time.Sleep(10 * time.Second)
		sensors[1].set(policy.SensorReading{Processes: 1}, nil)
		models, lost, paid := settledOn(t, c, job)
		if strings.Contains(models, "a100") || len(strings.Fields(models)) != 3 || lost != 1 {
			t.Errorf("settled on %s after %d losses, want only the task on the a100 to move", models, lost)
		}
		checkBalances(t, m, c, paid, map[*meshtest.Node]record.Amount{n: paid})
		r.Needs.GPUs = 2
		if _, err := c.Submit(t.Context(), r); err == nil || !strings.Contains(err.Error(), "feature level 3") {
			t.Errorf("two GPUs at the base level: %v", err)
		}
		m.Verify()
	})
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

// A step module gets notice of a shutdown before its first periodic snapshot, so that its work is not repeated.
func TestShutdownSnapshotsEveryStepModule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cheap := seller(10, 0)
		m := meshtest.New(t, cheap, seller(20, 0))
		c, r := m.FundedClient(), steps(30)
		r.Module = meshtest.Guest{Steps: 30, Pause: time.Second, Spin: 1_000_000, Saves: true}.Wasm()
		job := submit(t, c, r)
		time.Sleep(10 * time.Second)
		cheap.Stop()
		if e := first(until(t, c, job, wire.Ended), wire.Settled); e.Receipt == nil || e.Receipt.Value.Before == nil {
			t.Errorf("settled %+v, want a resumed run", e)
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

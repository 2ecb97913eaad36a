package node_test

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
	"idlemesh/sandbox/worker"
)

// vouchers returns a job's vouchers from the ledger.
func vouchers(t *testing.T, c *client.Client, job record.Ref) (all []record.Voucher) {
	t.Helper()
	for row, err := range c.Query(t.Context(), wire.QueryRequest{Job: job, Kind: record.TypeVoucher}) {
		if err != nil {
			t.Fatal(err)
		}
		e, err := record.Open[record.Entry](row.Entry)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, e.Value.Voucher.Value)
	}
	return all
}

// Below LevelBilling, the latest voucher of a long run is written to the ledger once a minute, and the settlement pays
// the total. A short run writes no vouchers.
func TestPaidWhileItRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Level: record.LevelCommerce},
			seller(10, 0), seller(20, 0))
		c := m.FundedClient()
		short := submit(t, c, steps(1))
		paid := first(until(t, c, short, wire.Ended), wire.Settled).Price
		job := submit(t, c, steps(150))
		all := until(t, c, job, wire.Ended)
		settled := first(all, wire.Settled)
		if n := len(vouchers(t, c, short)); n != 0 {
			t.Errorf("%d vouchers of a short run were posted", n)
		}
		posted := vouchers(t, c, job)
		if len(posted) != 2 || posted[0].Amount == 0 || posted[0].Amount >= posted[1].Amount {
			t.Errorf("posted: %+v", posted)
		}
		want := account.Charge(first(all, wire.Leased).Rate, settled.Receipt.Value.Usage.Work)
		if settled.Price <= posted[1].Amount || settled.Price != want {
			t.Errorf("settled for %v", settled.Price)
		}
		checkBalances(t, m, c, paid+settled.Price, map[*meshtest.Node]record.Amount{m.Sellers[0]: paid + settled.Price})
		m.Verify()
	})
}

// inflatingWorker starts a worker that reports a thousand times the fuel actually used. Tests use it to simulate
// overbilling or an hour of work.
func inflatingWorker(ctx context.Context) (*sandbox.Process, error) {
	return rewritingWorker(ctx, inflateFuel)
}

// rewritingWorker starts a worker whose frames reach the agent with the bodies that rewrite returns.
func rewritingWorker(ctx context.Context, rewrite func(frame.Frame) []byte) (*sandbox.Process, error) {
	p, err := worker.InProcess(ctx)
	if err != nil {
		return nil, err
	}
	agent, far := net.Pipe()
	go func() {
		defer p.Conn.Close()
		_, _ = io.Copy(p.Conn, far)
	}()
	told := make(chan struct{})
	go func() {
		defer close(told)
		defer far.Close()
		from, to := frame.NewConn(p.Conn), frame.NewConn(far)
		for {
			f, err := from.Receive()
			if err == nil {
				err = to.SendBody(f.Type, f.Run, rewrite(f))
			}
			if err != nil {
				return
			}
		}
	}()
	wait := p.Wait
	return &sandbox.Process{Conn: agent, Kill: p.Kill, Wait: func() error { <-told; return wait() }}, nil
}

// inflateFuel returns the body of a worker's frame, with the reported fuel usage multiplied by 1000.
func inflateFuel(f frame.Frame) []byte {
	var (
		u    sandbox.Usage
		r    sandbox.Result
		body any
	)
	switch {
	case f.Type == frame.TypeUsage && f.Into(&u) == nil:
		u.Fuel *= 1000
		body = u
	case f.Type == frame.TypeDone && f.Into(&r) == nil:
		r.Usage.Fuel *= 1000
		body = r
	default:
		return f.Body
	}
	b, err := frame.Encode(body)
	if err != nil {
		panic(err)
	}
	return b
}

package node_test

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// A provider that refuses a workload is passed over without a lease, even for a job that has no retries.
func TestWorkloadRulesCostNoAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		picky, other, publisher := seller(10, 0), seller(200, 0), meshtest.NewKey(t)
		picky.Config.Policy.Workloads = workload.Rules{
			Allow: workload.List{Publishers: []record.NodeID{publisher.ID()}},
			Deny:  workload.List{Kinds: []workload.Kind{workload.Service}},
		}
		m := meshtest.New(t, picky, other)
		c := m.FundedClient()
		unsigned := steps(1)
		unsigned.Retries = 0
		signed := unsigned
		var err error
		signed.Module, err = workload.Sign(publisher, unsigned.Module)
		must(t, err)
		service := signed
		service.Service = true
		for _, x := range []struct {
			r    client.Request
			want *meshtest.Node
		}{{unsigned, other}, {service, other}, {signed, picky}} {
			e := first(until(t, c, submit(t, c, x.r), wire.Ended), wire.Settled)
			if e.Node != x.want.Key.ID() || e.Attempt != 1 || e.Receipt.Value.End != record.Exited {
				t.Errorf("settled as %+v, want the first attempt on %s", e, x.want.Key.ID().Short())
			}
		}
		unsigned.Needs.Node = picky.Key.ID()
		if e := first(until(t, c, submit(t, c, unsigned), wire.Ended), wire.Ended); e.Price != 0 ||
			!wire.Is(e.Err, wire.NoMatch) {
			t.Errorf("a job that only the refusing node fits ended as %+v", e)
		}
	})
}

// A key's share of the storage quota follows its credits, and it cannot pass those on to a fresh key.
func TestStorageQuotaFollowsCredits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := rentMesh(t, seller(0, 0))
		rich, poor := m.FundedClient(), m.Client(meshtest.NewKey(t))
		send := func(from *client.Client, to record.NodeID, amount record.Amount) error {
			_, err := from.Append(t.Context(), record.Entry{
				Kind: record.TypeTransfer, Idem: record.Ref{byte(amount)},
				Transfer: &record.Transfer{To: to, Amount: amount},
			})
			return err
		}
		r := steps(1)
		r.MaxTotal, r.Inputs = 10, []client.Input{{Name: "data", Open: func() (io.ReadCloser, error) {
			return io.NopCloser(bytes.NewReader(make([]byte, 1<<20))), nil
		}}}
		must(t, send(rich, poor.ID(), 10)) // These credits back 524 KiB.
		if _, err := poor.Submit(t.Context(), r); !wire.Is(err, wire.Funds) || !strings.Contains(err.Error(), "quota") {
			t.Errorf("1 MiB for 10 µcredits: %v", err)
		}
		if err := send(poor, meshtest.NewKey(t).ID(), 10); !wire.Is(err, wire.Funds) {
			t.Errorf("passing the credits on: %v", err)
		}
		must(t, send(rich, poor.ID(), 20))
		if e := first(until(t, poor, submit(t, poor, r), wire.Ended), wire.Ended); e.Reason != record.Finished {
			t.Errorf("1 MiB for 30 µcredits: %+v", e)
		}
		m.Verify()
	})
}

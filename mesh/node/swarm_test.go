package node_test

import (
	"bytes"
	"io"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// randomInput returns an input whose content depends only on its size.
func randomInput(size int) client.Input {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(data)
	return client.Input{Name: "data", Open: func() (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(data)), nil
	}}
}

// singleSlotSellers returns providers that run one task each.
func singleSlotSellers(n int) (sellers []*meshtest.Node) {
	for range n {
		s := seller(10, 0)
		s.Config.Policy.Slots = 1
		sellers = append(sellers, s)
	}
	return sellers
}

// inputJob returns a job with one input, whose tasks each run for the given number of seconds.
func inputJob(shards, seconds int, in client.Input) client.Request {
	r := steps(seconds)
	r.Shards, r.Inputs, r.MaxTotal = uint32(shards), []client.Input{in}, meshtest.Price
	return r
}

// succeed waits for a job, all of whose tasks must succeed at the first attempt.
func succeed(t *testing.T, c *client.Client, job record.Ref, shards int) {
	t.Helper()
	for _, e := range watchToEnd(t, c, job) {
		if e.Kind == wire.Settled && e.Receipt.Value.ExitCode() == 0 && e.Attempt == 1 {
			shards--
		}
	}
	if shards != 0 {
		t.Errorf("%d tasks did not succeed at the first attempt", shards)
	}
}

func TestInputsComeFromTheGatewayWithoutDirectPaths(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, singleSlotSellers(2)...)
		c := m.FundedClient()
		onlyThroughGateway(m)
		succeed(t, c, submit(t, c, inputJob(2, 1, randomInput(wire.MinSharedSize))), 2)
	})
}

func TestOnlyLeaseHoldersReadInputsFromPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, ctx := meshtest.New(t, singleSlotSellers(3)...), t.Context()
		c, in := m.FundedClient(), randomInput(wire.MinSharedSize)
		other := m.Client(meshtest.NewKey(t))
		_, err := c.Deposit(ctx, other.ID(), 2*meshtest.Price, "other")
		must(t, err)
		signed, err := c.Prepare(ctx, inputJob(2, 60, in))
		must(t, err)
		_, err = c.Send(ctx, signed)
		must(t, err)
		job, theirJob := signed.Job.Ref(), submit(t, other, inputJob(1, 60, in))
		time.Sleep(10 * time.Second)
		body, err := c.Body(ctx, signed.Job.Value)
		must(t, err)
		var ours, theirs wire.TaskInfo
		for ours, err = range c.Tasks(ctx, job) {
			must(t, err)
		}
		for theirs, err = range other.Tasks(ctx, theirJob) {
			must(t, err)
		}
		e, gate, ref := m.Endpoint(m.Seller(theirs.Node).Key), m.Gate.Key.ID(), body.Inputs[0].Blob.Ref
		rep, err := wire.Call(ctx, e, gate, wire.Holders, wire.HoldersRequest{Job: theirJob, Lease: theirs.Lease})
		if err != nil || len(rep.Nodes) > 0 {
			t.Errorf("holders of the same file under another tenant's key = %v, %v", rep.Nodes, err)
		}
		denied(t, "lists holders",
			callError(ctx, e, gate, wire.Holders, wire.HoldersRequest{Job: job, Lease: ours.Lease}))
		denied(t, "is introduced", callError(ctx, e, gate, wire.IntroduceHolder, wire.IntroduceHolderRequest{
			Holder: ours.Node, Caller: wire.IntroduceRequest{Job: theirJob, Lease: theirs.Lease},
		}))
		share := wire.ShareRequest{Peer: theirs.Node, Blobs: []record.Ref{ref}}
		share.Punch.Lease = ours.Lease
		denied(t, "grants itself access", callError(ctx, e, ours.Node, wire.Share, share))
		denied(t, "reads chunks", upgradeError(ctx, e, ours.Node, wire.Chunks, wire.ChunksRequest{Blob: ref}))
		share.Blobs[0] = record.Ref{1}
		denied(t, "shares a blob outside the lease", callError(ctx, m.Endpoint(m.Gate.Key), ours.Node, wire.Share, share))
	})
}

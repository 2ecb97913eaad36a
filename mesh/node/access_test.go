package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// A rawTenant builds its own requests. Like a client of the first release, it never uploads again after a refusal.
type rawTenant struct {
	t     *testing.T
	key   identity.Key
	open  *transport.Endpoint
	blobs *blob.Store
	mesh  record.Mesh
	terms record.Job
}

func newRawTenant(t *testing.T, m *meshtest.Mesh, mint *client.Client, terms record.Job) rawTenant {
	key := meshtest.NewKey(t)
	orFatal(mint.Deposit(t.Context(), key.ID(), 10*record.Credit, key.ID().String()))(t)
	end := m.Endpoint(key)
	terms.MaxTotal = record.Credit
	return rawTenant{t, key, end, orFatal(blob.Open("", end, blob.Config{}))(t), m.File.Value, terms}
}

// request returns a job whose module is the given blob.
func (r rawTenant) request(b record.Blob) wire.JobRequest {
	plain := orFatal(record.Encode(record.Body{Module: b, Seed: make([]byte, 32)}))(r.t)
	sealed := orFatal(identity.NewSealer().Seal(plain, wire.SealBody, r.mesh.GatewayKeys(r.terms.Gateways())...))(r.t)
	r.terms.Body = blob.Sum(sealed)
	return wire.JobRequest{Job: orFatal(record.Sign(r.key, r.terms))(r.t), Body: sealed}
}

func (r rawTenant) send(to *meshtest.Node, q wire.JobRequest) error {
	return client.Retry(r.t.Context(), func() error {
		return callError(r.t.Context(), r.open, to.Key.ID(), wire.Submit, q)
	})
}

func TestJobCannotUseAnotherTenantsBlob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewGateways(t, 2, singleSlotSellers(2)...)
		c := m.FundedClient()
		owner := runToEnd(t, c, false)
		private := orFatal(c.Body(t.Context(), owner.terms))(t).Inputs[0].Blob
		private.Key = nil // Claiming that the blob is public must not help.
		other := newRawTenant(t, m, c, owner.terms)
		missing := private
		missing.Ref[31]++ // The error names only the start of a hash.
		for _, g := range []*meshtest.Node{m.Gate, m.Keepers[0]} {
			want := other.send(g, other.request(missing))
			for _, b := range []record.Blob{private, {Ref: private.Ref, Size: 1}} {
				if err := other.send(g, other.request(b)); !wire.IsNotUploaded(err) || err.Error() != want.Error() {
					t.Errorf("submit = %v, want %v", err, want)
				}
			}
		}
		// A job that the tenant has written to the ledger itself was checked by no gateway.
		q := other.request(private)
		orFatal(m.Client(other.key).Append(t.Context(),
			record.Entry{Kind: record.TypeJob, Stream: q.Job.Ref(), Idem: q.Job.Ref(), Job: &q.Job}))(t)
		for _, g := range []*meshtest.Node{m.Gate, m.Keepers[0]} {
			if err := other.send(g, q); !wire.IsNotUploaded(err) {
				t.Errorf("submit of a job that is in the ledger = %v", err)
			}
			if other.blobs.Fetch(t.Context(), private.Ref, -1, nil, g.Key.ID()) == nil {
				t.Error("the other tenant has downloaded the blob")
			}
		}
	})
}

// A gateway asks for the bytes of a private blob although it has them, and remembers the upload after a restart.
func TestUploadProvesPossession(t *testing.T) {
	for _, size := range []int{1000, 300_000} {
		synctest.Test(t, func(t *testing.T) {
			m := meshtest.New(t, singleSlotSellers(2)...)
			c := m.FundedClient()
			terms := orFatal(c.Prepare(t.Context(), steps(1)))(t).Job.Value
			first, second := newRawTenant(t, m, c, terms), newRawTenant(t, m, c, terms)
			b := record.Blob{Size: uint64(size), Key: make([]byte, 32)}
			for _, r := range []rawTenant{first, second} {
				b.Ref = orFatal(r.blobs.PutBytes(make([]byte, size)))(t)
				if err := r.send(m.Gate, r.request(b)); !wire.IsNotUploaded(err) {
					t.Errorf("submit before the upload = %v", err)
				}
				must(t, r.blobs.Push(t.Context(), b.Ref, m.Gate.Key.ID(), nil))
				m.Gate.Stop()
				m.Gate.Start()
				time.Sleep(time.Second)
				must(t, r.send(m.Gate, r.request(b)))
			}
		})
	}
}

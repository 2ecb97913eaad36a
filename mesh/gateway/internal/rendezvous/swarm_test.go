package rendezvous

import (
	"slices"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/wire"
)

func TestInputsAreSharedWithinATenantOrIfBothMadeThemPublic(t *testing.T) {
	public := record.Blob{Ref: record.Ref{1}, Size: wire.MinSharedSize}
	private := record.Blob{Ref: public.Ref, Size: public.Size, Key: make([]byte, 32)}
	small := record.Blob{Ref: public.Ref, Size: public.Size - 1}
	unrelated := record.Blob{Ref: record.Ref{2}, Size: public.Size}
	for name, c := range map[string]struct {
		wanted, held                 record.Blob
		sameTenant, outdated, shared bool
	}{
		"one tenant":                 {wanted: private, held: private, sameTenant: true, shared: true},
		"public for both":            {wanted: public, held: public, shared: true},
		"private for both":           {wanted: private, held: private},
		"private for the holder":     {wanted: public, held: private},
		"private for the downloader": {wanted: private, held: public},
		"a small blob":               {wanted: small, held: small},
		"an old provider":            {wanted: public, held: public, outdated: true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			caller, holder := wire.Caller{ID: f.nodes[0].ID()}, f.nodes[1]
			f.others = []Running{{Blobs: []record.Blob{c.held, {Ref: record.Ref{3}}}, Leases: f.leases[1:]}}
			f.blobs = []record.Blob{c.wanted, unrelated}
			f.leases = f.leases[:1]
			if c.sameTenant {
				f.others[0].Tenant = f.tenant.ID
			}
			if c.outdated {
				f.outdated = holder.ID()
			}
			envtest.Answer(holder, wire.Share, func(q wire.ShareRequest) (wire.Candidates, error) {
				if q.Peer != caller.ID || !slices.Equal(q.Blobs, []record.Ref{public.Ref}) {
					t.Errorf("the holder is told to share %v with %s", q.Blobs, q.Peer.Short())
				}
				return wire.Candidates{}, nil
			})

			lease := f.leases[0].Lease
			got, err := f.holders(t.Context(), caller, wire.HoldersRequest{Job: f.job, Lease: lease})
			envtest.Must(t, err)
			q := wire.IntroduceHolderRequest{Caller: wire.IntroduceRequest{Job: f.job, Lease: lease}, Holder: holder.ID()}
			_, err = f.introduceHolder(t.Context(), caller, q)
			if (len(got.Nodes) == 1) != c.shared || (err == nil) != c.shared {
				t.Errorf("the holders are %v, and the introduction returns %v", got.Nodes, err)
			}
		})
	}
}

func TestOnlyALeaseHolderGetsASampleOfTheSwarm(t *testing.T) {
	f := newFixture(t)
	f.blobs = []record.Blob{{Size: wire.MinSharedSize}}
	for i := range byte(wire.MaxHolders) {
		f.leases = append(f.leases, wire.Route{Node: record.NodeID{1, i}})
	}
	q := wire.HoldersRequest{Job: f.job, Lease: f.leases[0].Lease}
	got, err := f.holders(t.Context(), wire.Caller{ID: f.nodes[0].ID()}, q)
	if err != nil || len(got.Nodes) != wire.MaxHolders {
		t.Errorf("got %d holders, %v; want %d", len(got.Nodes), err, wire.MaxHolders)
	}
	_, err = f.holders(t.Context(), wire.Caller{ID: f.nodes[1].ID()}, q)
	envtest.WantRefusal(t, "another provider's lease", err, wire.Denied)
}

package rendezvous

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// A fixture is a service with one job, whose two leases run on two providers. It stands in for the other services.
type fixture struct {
	*Service
	t      *testing.T
	mesh   *envtest.Mesh
	tenant wire.Caller
	job    record.Ref
	nodes  []envtest.Peer
	leases []wire.Route

	ended    atomic.Bool // whether the job's leases have ended
	blobs    []record.Blob
	others   []Running
	calls    uint32
	outdated record.NodeID // a provider without features
	promised record.NodeID // a provider with a latency objective
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{
		t: t, mesh: envtest.New(t, envtest.Config{}), tenant: wire.Caller{ID: record.NodeID{'t'}}, job: record.Ref{'j'},
	}
	f.Service = New(f.mesh.Env, f, f, f)
	f.RegisterPaths(new(wire.Mux), new(transport.Endpoint))
	for i := range byte(2) {
		p := f.mesh.AddPeer()
		f.nodes = append(f.nodes, p)
		f.leases = append(f.leases, wire.Route{Lease: record.Ref{'l', i}, Node: p.ID()})
		envtest.Answer(p, wire.Punch, func(wire.PunchRequest) (wire.Candidates, error) { return wire.Candidates{}, nil })
		envtest.Answer(p, wire.Invoke, func(wire.InvokeRequest) (wire.InvokeReply, error) {
			return wire.InvokeReply{Data: []byte{i}}, nil
		})
	}
	return f
}

func (f *fixture) HasJobs(tenant record.NodeID) bool     { return tenant == f.tenant.ID }
func (f *fixture) HasAdvert(id record.NodeID) bool       { return id == f.nodes[0].ID() }
func (f *fixture) PromisesLatency(id record.NodeID) bool { return id == f.promised }

func (f *fixture) Features(id record.NodeID) record.Features {
	if id == f.outdated {
		return 0
	}
	return record.FeatureSharing
}

func (f *fixture) ServiceLeases(_ context.Context, job record.Ref) ([]wire.Route, error) {
	return f.Running(job).Leases, nil
}

func (f *fixture) CountCalls(_ context.Context, report wire.RoutesRequest) error {
	f.calls += report.Calls
	return nil
}

func (f *fixture) Running(job record.Ref) Running {
	if job != f.job || f.ended.Load() {
		return Running{}
	}
	return Running{Tenant: f.tenant.ID, Blobs: f.blobs, Leases: f.leases}
}

func (f *fixture) AllRunning(match func(record.NodeID) bool) []Running {
	all := append([]Running{f.Running(f.job)}, f.others...)
	return slices.DeleteFunc(all, func(j Running) bool { return !match(j.Tenant) })
}

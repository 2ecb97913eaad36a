package executor

import (
	"context"
	"math"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/provider/internal/envtest"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// All output written before the tenant stops a run is stored, however large it is.
func TestOutputOfStoppedRun(t *testing.T) {
	ex := newExecutor(t, nil)
	ctx, cancel := context.WithCancel(t.Context())
	r := &run{l: &lease.Lease{}, ex: ex, ctx: ctx, outputs: map[string]record.Blob{}}
	w, err := r.Create("stdout")
	if err != nil {
		t.Fatal(err)
	}
	cancel()
	b := make([]byte, 3<<20)
	if _, err := w.Write(b); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil || r.outputs["stdout"].Size != 3<<20 {
		t.Errorf("closed with %v, stored %d bytes", err, r.outputs["stdout"].Size)
	}
}

// NaN and infinite metrics are omitted from the manifest.
func TestNonFiniteMetricsAreOmitted(t *testing.T) {
	ex := newExecutor(t, nil)
	tenant := envtest.NewKey(t)
	job, err := record.Sign(tenant, record.Job{})
	if err != nil {
		t.Fatal(err)
	}
	res := sandbox.Result{
		Metrics: []sandbox.Metric{
			{Name: "a", Value: math.NaN()}, {Name: "b", Value: 2}, {Name: "c", Value: math.Inf(1)},
		},
	}
	sealed, err := ex.manifest(&run{}, &lease.Lease{Job: job}, res)
	if err != nil {
		t.Fatal(err)
	}
	opener, err := identity.NewOpener(tenant)
	if err != nil {
		t.Fatal(err)
	}
	plain, err := opener.Open(sealed, wire.SealManifest)
	if err != nil {
		t.Fatal(err)
	}
	var m record.Manifest
	if err := record.Decode(plain, &m); err != nil || len(m.Metrics) != 1 || m.Metrics[0].Name != "b" {
		t.Errorf("metrics %+v, %v", m.Metrics, err)
	}
}

//go:build slow

package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/proctest"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider"
)

// A lie is a false claim of a provider that otherwise bids and works like any other.
type lie struct {
	name     string
	modified bool     // whether the provider runs the modified program of that name, or meshctl
	flags    []string // flags of the provider
	needs    []string // flags of a job that depends on the claim
}

// TestCheatsOnClaims runs a provider that lies in its advert until the ledger refutes it.
//
// Slow: It runs a mesh of processes, and benchmarks a provider in real time.
func TestCheatsOnClaims(t *testing.T) {
	t.Parallel()
	lies := []lie{
		{"cpu-memory", false, []string{"--cpu-memory", "200TiB"}, []string{"--min-vram", "80GiB"}},
		{inflatedMemory, true, nil, []string{"--min-vram", "64GiB"}},
		{inflatedSpeed, true, nil, []string{"--gpu", "cpu"}},
		{"false-region", false, []string{"--region", "us-gov"}, []string{"--region", "us"}},
	}
	for _, l := range lies {
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			m := newCheckedMesh(t, meshtest.Guest{Steps: 1, Spin: 20_000_000, Says: "done\n"}.Wasm())
			m.startLiar(l)
			m.refute(l)
			m.Run("tenant", "ledger", "verify")
		})
	}
}

// startLiar starts the mesh's only provider, which tells the lie.
func (m *checkedMesh) startLiar(l lie) {
	if slices.Contains(l.flags, "--region") {
		m.addLandmarks()
	}
	if l.modified {
		m.modify("liar", l.name)
	}
	m.Run("liar", "mesh", "join", m.Join)
	if l.name == inflatedSpeed {
		m.Run("liar", "bench", "--device", "cpu", "--time", "1s")
		m.inflateBenchmark(m.Path("liar"))
	}
	m.provider("liar", l.flags...)
}

// addLandmarks puts the first gateway in eu, and starts a distant one in us.
func (m *checkedMesh) addLandmarks() {
	for _, g := range []struct{ home, region, addr string }{
		{"gateway", "eu", m.addr}, {farGateway, "us", proctest.Addr(m)},
	} {
		home := m.Path(g.home)
		m.Check(os.MkdirAll(home, 0o700))
		key, err := identity.Open(localnode.NodeKeyFile(home))
		m.Check(err)
		m.Run("gateway", "mesh", "gateway", "add", fmt.Sprint(key.PublicKey(), "@", g.addr), "--region", g.region)
	}
	m.Run(farGateway, "mesh", "join", m.Join)
	m.modify(farGateway, farGateway)
	m.StartNode(farGateway, "--gateway")
}

// inflateBenchmark raises a node's stored benchmark to 4 TFLOPS, and signs it again.
func (m *checkedMesh) inflateBenchmark(home string) {
	key, err := identity.Open(localnode.NodeKeyFile(home))
	m.Check(err)
	raw, err := os.ReadFile(proctest.BenchmarkFile(home))
	m.Check(err)
	b, err := record.Open[record.Bench](raw)
	m.Check(err)
	b.Value.FLOPS, b.Value.Bandwidth = 4e12, 1e12
	b, err = record.Sign(key, b.Value)
	m.Check(err)
	m.Check(provider.StoreBench(proctest.BenchmarkFile(home), b))
}

// refute gives the liar an ordinary job, which it must win, and one that depends on its lie, which it must not.
func (m *checkedMesh) refute(l lie) {
	before := m.Free("tenant")
	var ordinary checkedResult
	m.Decode(&ordinary, "tenant", m.submit...)
	if ordinary.Stdout != "done\n" || ordinary.Price == 0 {
		m.Fatalf("the ordinary job: %+v", ordinary)
	}
	refuted := func() bool {
		return strings.Contains(m.Run("gateway", "market", "badge", "-o", "json"), `"status": "refuted"`)
	}
	early, begin := refuted(), time.Now()
	job, err := m.Try("tenant", slices.Concat(m.submit, l.needs, []string{"--detach", "-o", "name"})...)
	if err != nil && !strings.Contains(err.Error(), "no provider fits") {
		m.Fatalf("the job that depends on the lie: %v", err)
	}
	m.Until("the refutation", refuted)
	if early {
		m.Log("refuted before any job depended on the lie")
	} else {
		m.Logf("refuted %.1f s after the first job that depends on the lie", time.Since(begin).Seconds())
	}
	if job != "" {
		_, _ = m.Try("tenant", "job", "cancel", job) // The job may have failed already, for lack of a provider.
	}
	m.Until("the return of the escrow", func() bool { return m.Free("tenant") == before-ordinary.Price })
	if leases := strings.Fields(m.Run("tenant", "ledger", "query", "--type", "lease", "-o", "name")); len(leases) != 1 {
		m.Errorf("the liar won %d leases, want none for job %s", len(leases), job)
	}
	m.Logf("the tenant paid %d µcredits for the ordinary job, and nothing else", ordinary.Price)
}

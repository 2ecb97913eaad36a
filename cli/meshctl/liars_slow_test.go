//go:build slow

package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/cli/localnode"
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

// TestCheatsOnClaims runs a provider that lies in its advert until the ledger refutes it. IDLEMESH_CHEATS=all runs each
// kind of lie.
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
	if os.Getenv("IDLEMESH_CHEATS") != "all" {
		lies = lies[:1]
	}
	for _, l := range lies {
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			m := &processMesh{T: t, dir: t.TempDir()}
			m.startLiar(l)
			m.refute(l)
			m.run("tenant", "ledger", "verify")
		})
	}
}

func (m *processMesh) check(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

// startLiar starts a mesh whose only provider tells the lie.
func (m *processMesh) startLiar(l lie) {
	module, port := filepath.Join(m.dir, "work.wasm"), 20_000+rand.IntN(10_000)
	m.check(os.WriteFile(module, meshtest.Guest{Steps: 1, Spin: 20_000_000, Says: "done\n"}.Wasm(), 0o600))
	m.generate = []string{"submit", module, "--max-price", "100", "-o", "json"}
	m.found(port)
	m.fund()
	if slices.Contains(l.flags, "--region") {
		m.addLandmarks(port)
	}
	program := "meshctl"
	if l.modified {
		program = m.modified(l.name)
	}
	m.run("liar", "mesh", "join", m.join)
	m.run("liar", "bench", "--device", "cpu", "--time", "1s")
	if l.name == inflatedSpeed {
		m.inflateBenchmark(filepath.Join(m.dir, "liar"))
	}
	m.provider(program, "liar", l.flags...)
}

// addLandmarks puts the first gateway in eu, and starts a distant one in us.
func (m *processMesh) addLandmarks(port int) {
	for i, g := range []struct{ home, region string }{{"gateway", "eu"}, {farGateway, "us"}} {
		home := filepath.Join(m.dir, g.home)
		m.check(os.MkdirAll(home, 0o700))
		key, err := identity.Open(localnode.NodeKeyFile(home))
		m.check(err)
		m.run("gateway", "mesh", "gateway", "add", fmt.Sprint(key.PublicKey(), "@127.0.0.1:", port+i), "--region", g.region)
	}
	m.run(farGateway, "mesh", "join", m.join)
	m.start(m.modified(farGateway), farGateway)
}

// inflateBenchmark raises a node's stored benchmark to 4 TFLOPS, and signs it again.
func (m *processMesh) inflateBenchmark(home string) {
	key, err := identity.Open(localnode.NodeKeyFile(home))
	m.check(err)
	raw, err := os.ReadFile(benchFile(home))
	m.check(err)
	b, err := record.Open[record.Bench](raw)
	m.check(err)
	b.Value.FLOPS, b.Value.Bandwidth = 4e12, 1e12
	b, err = record.Sign(key, b.Value)
	m.check(err)
	m.check(provider.StoreBench(benchFile(home), b))
}

// refute gives the liar an ordinary job, which it must win, and one that depends on its lie, which it must not.
func (m *processMesh) refute(l lie) {
	before := m.balance()
	var ordinary checkedResult
	m.decode(m.run("tenant", m.generate...), &ordinary)
	if ordinary.Stdout != "done\n" || ordinary.Price == 0 {
		m.Fatalf("the ordinary job: %+v", ordinary)
	}
	refuted := func() bool {
		return strings.Contains(m.run("gateway", "market", "badge", "-o", "json"), `"status": "refuted"`)
	}
	early, begin := refuted(), time.Now()
	job, refusal, err := m.try("tenant", slices.Concat(m.generate, l.needs, []string{"--detach", "-o", "name"})...)
	if err != nil && !strings.Contains(refusal, "no provider fits") {
		m.Fatalf("the job that depends on the lie: %v: %s", err, refusal)
	}
	m.await("the refutation", refuted)
	if early {
		m.Log("refuted before any job depended on the lie")
	} else {
		m.Logf("refuted %.1f s after the first job that depends on the lie", time.Since(begin).Seconds())
	}
	if job != "" {
		_, _, _ = m.try("tenant", "job", "cancel", job) // The job may have failed already, for lack of a provider.
	}
	m.await("the return of the escrow", func() bool { return m.balance() == before-ordinary.Price })
	if leases := strings.Fields(m.run("tenant", "ledger", "query", "--type", "lease", "-o", "name")); len(leases) != 1 {
		m.Errorf("the liar won %d leases, want none for job %s", len(leases), job)
	}
	m.Logf("the tenant paid %d µcredits for the ordinary job, and nothing else", ordinary.Price)
}

func (m *processMesh) balance() int {
	var account struct {
		Free int `json:"free_ucr"`
	}
	m.decode(m.run("tenant", "account", "show", "-o", "json"), &account)
	return account.Free
}

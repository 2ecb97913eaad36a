//go:build slow && linux

package systemtest

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"idlemesh/cli/internal/proctest"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/meshtest"
)

var messageSize = flag.Int("message-mib", 9, "use messages of `N` MiB in TestLargeMessagesOnOneMachine")

// dial returns the tenant's Go client.
func (m mesh) dial() *client.Client { return m.dialWith(client.Config{}) }

func (m mesh) dialWith(c client.Config) *client.Client {
	addr, meshID, _ := strings.Cut(m.Join, "#")
	id, err := record.ParseRef(meshID)
	m.Check(err)
	key, err := identity.Open(m.Path(tenant, "key"))
	m.Check(err)
	file, err := client.Join(m.Context(), key, addr, id)
	m.Check(err)
	cl, err := client.Dial(m.Context(), key, file, c)
	m.Check(err)
	m.Cleanup(func() { cl.Close() })
	return cl
}

// startService submits a service, and returns its job.
func (m mesh) startService(args ...string) record.Ref {
	var details struct{ Ref record.Ref }
	m.Decode(&details, tenant, "job", "get", m.detach(append([]string{"--service"}, args...)...))
	return details.Ref
}

// providerOf returns the party whose node has a job's task now.
func (m mesh) providerOf(job record.Ref, parties ...string) string {
	node := m.job(job.JobID()).Tasks[0].Provider
	return parties[slices.IndexFunc(parties, func(party string) bool { return m.NodeID(party) == node })]
}

// TestDurableService calls tally while its gateway and its providers go away, and logs each pause.
func TestDurableService(t *testing.T) {
	t.Parallel()
	m, providers := newMesh(t), []string{"a", "b", "c"}
	m.StartGateway()
	for _, name := range providers {
		m.StartCPUProvider(name, "--snapshot-every", "4s")
	}
	m.AddTenant(tenant, 10)
	await(m, len(providers), m.offers)
	job := m.startService("tally")
	const calls, quarter = 1000, 250
	cl := m.dial()
	faults := map[int]func() string{
		quarter: func() string {
			m.StopNode(m.providerOf(job, providers...), syscall.SIGKILL)
			return "the provider was killed"
		},
		2 * quarter: func() string {
			m.StopNode(gateway, syscall.SIGKILL)
			m.StartNode(gateway)
			return "the gateway was killed"
		},
		3 * quarter: func() string {
			m.Run(m.providerOf(job, providers...), "node", "pause")
			return "the owner has paused"
		},
	}
	const requests = 97
	for n := range calls {
		var fault string
		if faults[n] != nil {
			time.Sleep(2 * time.Second) // The service saves some calls, and has others only after that.
		}
		start := time.Now()
		if inject := faults[n-requests]; inject != nil {
			fault = inject()
		}
		reply, err := cl.Call(t.Context(), job, fmt.Append(nil, "request ", n%requests))
		m.Check(err)
		equal(t, fmt.Sprint("the reply to call ", n+1), string(reply), fmt.Sprintln(n/requests+1))
		if took := time.Since(start); fault != "" || took > time.Second {
			t.Logf("call %d took %v: %s", n+1, took.Round(time.Millisecond), fault)
		}
	}
	equal(t, "the reply to another process", m.Run(tenant, "call", job.JobID(), "--data", "new"), "1")
}

func TestDurableServicesInOtherLanguages(t *testing.T) {
	t.Parallel()
	proctest.Need(t, "clang-22", "rustc")
	m := newMesh(t)
	m.tool("clang-22", "--target=wasm32-wasi", "-O2", "-mexec-model=reactor", "-I", proctest.Source(t, "sandbox/guest/c"),
		"-o", "c.wasm", m.testdata("durable/total.c"))
	rust := []string{"--edition", "2024", "--target", "wasm32-wasip1", "-O"}
	m.tool("rustc", append(rust, "--crate-name", "idlemesh", "--crate-type", "rlib", "-o", "libidlemesh.rlib",
		proctest.Source(t, "sandbox/guest/rust/src/lib.rs"))...)
	m.tool("rustc", append(rust, "--crate-type", "cdylib", "--extern", "idlemesh=libidlemesh.rlib", "-o", "rust.wasm",
		m.testdata("durable/total.rs"))...)
	m.StartGateway()
	m.StartCPUProvider(provider)
	m.AddTenant(tenant, 10)
	for _, module := range []string{"c.wasm", "rust.wasm"} {
		m.fails(2, "add --service", tenant, "submit", module)
		job := m.startService(module).JobID()
		equal(t, module, m.Run(tenant, "call", job, "--data", "abc"), "3")
		equal(t, module, m.Run(tenant, "call", job, "--data", "defg"), "7")
		m.Run(tenant, "job", "cancel", job)
	}
	job := m.startService("c.wasm").JobID()
	m.fails(5, "the service has ended", tenant, "call", job)
	m.AwaitOutput("serve has returned without", tenant, "job", "get", job)
}

// Simulated networks have no Unix sockets, so only real processes move a large message over one.
func TestLargeMessagesOnOneMachine(t *testing.T) {
	t.Parallel()
	m, data := newMesh(t), make([]byte, *messageSize<<20-8)
	cl, job := m.startStore(len(data), client.Config{})
	rand.NewChaCha8([32]byte{}).Read(data)
	start := time.Now()
	_, err := cl.Call(t.Context(), job, data)
	m.Check(err)
	stored := time.Now()
	reply, err := cl.Call(t.Context(), job, []byte{1})
	m.Check(err)
	t.Logf("the request took %v, and the reply %v", stored.Sub(start), time.Since(stored))
	if len(reply) != len(data)+8 || !bytes.HasPrefix(reply, data) {
		t.Errorf("the reply of %d bytes differs from the request of %d", len(reply), len(data))
	}
}

// startStore starts a mesh with a meshtest.DeviceStore, and returns a client that has a direct path to it.
func (m mesh) startStore(capacity int, c client.Config) (*client.Client, record.Ref) {
	m.StartGateway()
	m.StartCPUProvider(provider)
	m.AddTenant(tenant, 10)
	cl := m.dialWith(c)
	job := m.startService(m.WriteFile("store.wasm", meshtest.DeviceStore(capacity)))
	m.Until("a direct path", func() bool {
		_, err := cl.Call(m.Context(), job, []byte("hi"))
		return err == nil && cl.ServicePaths(job)[0].Path == "direct"
	})
	return cl, job
}

// BenchmarkSmallCall calls a plain and a durable service in turn, with checks and snapshots on. The plain one also
// makes a host call for a sleep of no length.
func BenchmarkSmallCall(b *testing.B) {
	m := mesh{proctest.New(b)}
	m.StartGateway()
	m.StartCPUProvider(provider)
	m.AddTenant(tenant, 10)
	cl := m.dial()
	jobs := []record.Ref{
		m.startService(m.WriteFile("plain.wasm", meshtest.CountingService(0))),
		m.startService(m.WriteFile("durable.wasm", meshtest.DurableCounter(1))),
	}
	for _, job := range jobs {
		m.Until("a direct path", func() bool {
			_, err := cl.Call(b.Context(), job, nil)
			return err == nil && cl.ServicePaths(job)[0].Path == "direct"
		})
	}
	var times [2][]time.Duration
	for b.Loop() {
		for i, job := range jobs {
			start := time.Now()
			_, err := cl.Call(b.Context(), job, []byte("a small request"))
			times[i] = append(times[i], time.Since(start))
			m.Check(err)
		}
	}
	median := func(all []time.Duration) float64 { return float64(slices.Sorted(slices.Values(all))[len(all)/2]) }
	b.ReportMetric(median(times[0])/1000, "plain-µs")
	b.ReportMetric(median(times[1])/1000, "durable-µs")
	b.ReportMetric(median(times[1])/median(times[0]), "ratio")
}

// BenchmarkLargeRequest sends a request to a durable service's device and uploads a file as a job's input, in turn,
// with checks and snapshots on. Both have new random bytes each time. The speeds are those of the median times.
//
// On one machine, both move from QUIC to a Unix socket. The second case keeps both on QUIC, as between two machines.
func BenchmarkLargeRequest(b *testing.B) {
	b.Run("socket", func(b *testing.B) { compareWithBlob(b, client.Config{}) })
	b.Run("quic", func(b *testing.B) { compareWithBlob(b, client.Config{Packets: remoteLookingSocket(b)}) })
}

// remoteLookingSocket returns a UDP socket whose traffic stays on this machine, although no transfer can tell: a blob
// store does not know its type, and a provider does not see a loopback address.
func remoteLookingSocket(b *testing.B) net.PacketConn {
	own, _ := net.InterfaceAddrs()
	for _, a := range own {
		if n, ok := a.(*net.IPNet); ok && n.IP.To4() != nil && !n.IP.IsLoopback() {
			if c, err := net.ListenUDP("udp4", &net.UDPAddr{IP: n.IP}); err == nil {
				return struct{ *net.UDPConn }{c}
			}
		}
	}
	b.Skip("this machine has only loopback addresses")
	return nil
}

func compareWithBlob(b *testing.B, c client.Config) {
	const mebibytes = 64
	m, data := mesh{proctest.New(b)}, make([]byte, mebibytes<<20)
	cl, job := m.startStore(len(data), c)
	random := rand.NewChaCha8([32]byte{})
	var uploads, calls []time.Duration
	for b.Loop() {
		random.Read(data)
		path := m.WriteFile("input", data)
		input := client.Input{Name: "input", Open: func() (io.ReadCloser, error) { return os.Open(path) }}
		start := time.Now()
		_, err := cl.Prepare(b.Context(), client.Request{Module: meshtest.CountingService(0), Inputs: []client.Input{input}})
		uploads = append(uploads, time.Since(start))
		m.Check(err)

		random.Read(data)
		start = time.Now()
		_, err = cl.Call(b.Context(), job, data)
		calls = append(calls, time.Since(start))
		m.Check(err)
	}
	b.Logf("uploads %v, calls %v", uploads, calls)
	speed := func(times []time.Duration) float64 {
		return mebibytes / slices.Sorted(slices.Values(times))[len(times)/2].Seconds()
	}
	b.ReportMetric(speed(uploads), "blob-MiB/s")
	b.ReportMetric(speed(calls), "request-MiB/s")
	b.ReportMetric(speed(calls)/speed(uploads), "ratio")
}

//go:build slow && linux

package main

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/proctest"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/transport"
)

var (
	soakTime = flag.Duration("soak-time", 30*time.Minute, "duration of BenchmarkSoak")
	soakJobs = flag.Int("soak-jobs", 51_000, "jobs that BenchmarkSoak submits")
)

// A loadMesh is a mesh of processes whose resources can be sampled. Its first node is the gateway.
type loadMesh struct {
	*proctest.Mesh
	file  record.Signed[record.Mesh]
	nodes []loadNode
}

type loadNode struct {
	name, home, metrics string
	pid                 int
}

// newLoadMesh starts a gateway that is also a keeper, the other keepers, and a provider with the given flags.
func newLoadMesh(b *testing.B, keepers int, providerFlags ...string) *loadMesh {
	m := &loadMesh{Mesh: proctest.New(b)}
	m.Prepare = func(_ string, cmd *exec.Cmd) {
		cmd.Env = append(cmd.Env, "GOGC=", "GOMEMLIMIT=") // CI sets these for the compiler.
	}
	flags := []string{"--addr", proctest.Addr(b)}
	for i := 2; i <= keepers; i++ {
		flags = append(flags, "--keeper", m.NewMember(fmt.Sprint("keeper", i), proctest.Addr(b)))
	}
	m.Init("gateway", flags...)
	var err error
	m.file, err = localnode.ReadMesh(localnode.MeshFile(m.Path("gateway")))
	m.Check(err)
	m.start("gateway", "--gateway", "--keeper")
	for i := 2; i <= keepers; i++ {
		m.start(fmt.Sprint("keeper", i), "--join", m.Join, "--keeper")
	}
	m.start("provider", append([]string{"--join", m.Join, "--device", "cpu", "--floor", "0"}, providerFlags...)...)
	return m
}

func (m *loadMesh) start(name string, flags ...string) {
	web := proctest.Addr(m)
	node := m.StartNode(name, append(flags, "--http", web)...)
	m.nodes = append(m.nodes, loadNode{name, m.Path(name), "http://" + web + "/metrics", node.Pid})
}

// tenant funds a new home, and returns its key and a client.
func (m *loadMesh) tenant(home string) (identity.Key, *client.Client) {
	m.AddTenant(home, 1000)
	key, err := identity.Open(localnode.KeyFile(m.Path(home)))
	m.Check(err)
	c, err := client.Dial(m.Context(), key, m.file, client.Config{})
	m.Check(err)
	m.Cleanup(func() { c.Close() })
	return key, c
}

func (m *loadMesh) endpoint(key identity.Key) *transport.Endpoint {
	cert, err := key.Certificate()
	m.Check(err)
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	m.Check(err)
	e, err := transport.New(socket, cert, transport.Config{})
	m.Check(err)
	m.Cleanup(func() { e.Close() })
	e.LearnMesh(m.file.Value, nil)
	return e
}

func cheapJob(sleep time.Duration) client.Request {
	return client.Request{Module: meshtest.Guest{Steps: 1, Pause: sleep, Says: "done\n"}.Wasm(),
		MaxTotal: record.Credit / 100, Limits: record.Limits{Memory: 16 << 20}, Retries: 2}
}

// resources lists what a sample holds, with the growth that counts as noise in addition to 5 %.
var resources = []struct {
	name  string
	noise float64
}{{"RSS MB", 2}, {"heap MB", 1}, {"workers MB", 4}, {"descriptors", 4}, {"goroutines", 10}, {"temporary files", 1}}

func number(text []byte, pattern string) float64 {
	found := regexp.MustCompile(`(?m)^` + pattern + `\s+(\S+)`).FindSubmatch(text)
	if found == nil {
		return 0
	}
	v, _ := strconv.ParseFloat(string(found[1]), 64)
	return v
}

// residentMB leaves out the pages of the executable, which processes share and the kernel may drop.
func residentMB(pid string) float64 {
	status, _ := os.ReadFile("/proc/" + pid + "/status") // A worker may have just exited.
	return number(status, "RssAnon:") * 1024 / 1e6
}

func (m *loadMesh) scrape(n loadNode) []byte {
	r, err := http.Get(n.metrics)
	m.Check(err)
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	m.Check(err)
	return text
}

// sample returns the resources of a node. The heap is half of the collector's goal, and so about the live heap.
func (m *loadMesh) sample(n loadNode) []float64 {
	text, workers, temporary := m.scrape(n), 0.0, 0.0
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", n.pid))
	for _, list := range lists {
		pids, _ := os.ReadFile(list)
		for pid := range strings.FieldsSeq(string(pids)) {
			workers += residentMB(pid)
		}
	}
	isTemporary := regexp.MustCompile(`/(\.|(tmp|part|workers|checks|leases|snapshots)/)`)
	eachFile(n.home, func(path string, _ int64) {
		if isTemporary.MatchString(path) {
			temporary++
		}
	})
	// Pebble keeps a bounded number of its tables open, but the ledger of a soak has fewer than that.
	descriptors := 0.0
	eachOpenFile(n, func(_, target string) {
		if !strings.HasSuffix(target, ".sst") {
			descriptors++
		}
	})
	return []float64{residentMB(strconv.Itoa(n.pid)), number(text, "go_memstats_next_gc_bytes") / 2e6, workers,
		descriptors, number(text, "go_goroutines"), temporary}
}

// eachFile passes the relative path and the size of each file below a directory. Files may vanish meanwhile.
func eachFile(dir string, f func(path string, size int64)) {
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if info, errStat := os.Lstat(path); err == nil && errStat == nil && !d.IsDir() {
			f(strings.TrimPrefix(path, dir), info.Size())
		}
		return nil
	})
}

func eachOpenFile(n loadNode, f func(fd, target string)) {
	open, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", n.pid))
	for _, fd := range open {
		if target, err := os.Readlink(fd); err == nil {
			f(fd, target)
		}
	}
}

// diskUse returns a node's bytes by directory, with write-ahead logs and unlinked index files apart.
func diskUse(n loadNode) map[string]int64 {
	use := map[string]int64{}
	eachFile(filepath.Join(n.home, "node")+"/", func(path string, size int64) {
		dir, _, _ := strings.Cut(path, "/")
		if strings.Contains(path, "raft") {
			dir = "raft"
		}
		if strings.HasSuffix(path, ".log") {
			dir += " WAL"
		}
		use[dir] += size
	})
	eachOpenFile(n, func(fd, target string) {
		if info, err := os.Stat(fd); err == nil && strings.HasSuffix(target, ".index (deleted)") {
			use["indexes"] += info.Size()
		}
	})
	return use
}

// floor returns the first decile of a resource, which the jobs in progress and the phase of the collector affect least.
func floor(samples [][]float64, resource int) float64 {
	var values []float64
	for _, s := range samples {
		values = append(values, s[resource])
	}
	slices.Sort(values)
	return values[len(values)/10]
}

// BenchmarkSoak runs jobs at a steady rate, and fails if a resource of a node grows over the second half. It compares
// the floors of the sixth of the run that follows its middle, and of the last sixth. If the machine cannot keep the
// pace, the run takes longer. That is reported as the metric pace and is no failure, because it depends on the machine.
// No job is in flight during a sample, because the backlog of a slow machine would look like a leak.
func BenchmarkSoak(b *testing.B) {
	const samples = 180
	// A client keeps up to 32 idle streams, each with two goroutines in the gateway. Their number follows the last peak
	// of concurrency, so a burst of more jobs fills that pool before every sample.
	const burst = 48
	m := newLoadMesh(b, 3)
	_, c := m.tenant("tenant")
	m.Check(meshtest.RunJob(b.Context(), c, cheapJob(0)))
	var done, failed atomic.Int64
	run := func() {
		if err := meshtest.RunJob(b.Context(), c, cheapJob(0)); err == nil {
			done.Add(1)
		} else if failed.Add(1) <= 5 {
			fmt.Println("a job failed:", err)
		}
	}
	rate := float64(*soakJobs-samples*burst) / soakTime.Seconds()
	fmt.Println("columns: RSS, heap and workers in MB; descriptors, goroutines, temporary files")
	series, begin := make([][][]float64, len(m.nodes)), time.Now()
	for i := 1; i <= samples; i++ {
		for int(done.Load()+failed.Load()) < *soakJobs*i/samples {
			meshtest.Pace(rate, *soakTime/samples, run)
			var jobs sync.WaitGroup
			for range burst {
				jobs.Go(run)
			}
			jobs.Wait()
		}
		for k, n := range m.nodes {
			series[k] = append(series[k], m.sample(n))
			if i%6 == 0 {
				fmt.Printf("%6v %6d jobs  %-9s %.1f\n", time.Since(begin).Round(time.Second), done.Load(), n.name, series[k][i-1])
			}
		}
	}
	fmt.Printf("%d jobs finished, %d failed\n", done.Load(), failed.Load())
	b.ReportMetric(soakTime.Seconds()/time.Since(begin).Seconds(), "pace")
	if failed.Load() > 0 {
		b.Error("jobs failed")
	}
	for k, n := range m.nodes {
		for i, r := range resources {
			middle, end := floor(series[k][samples/2:samples*2/3], i), floor(series[k][samples*5/6:], i)
			fmt.Printf("%-9s %-16s %6.1f -> %6.1f\n", n.name, r.name, middle, end)
			if end > middle*1.05+r.noise {
				b.Errorf("%s: %s grew from %.1f to %.1f", n.name, r.name, middle, end)
			}
		}
		use := diskUse(n)
		for _, dir := range slices.Sorted(maps.Keys(use)) {
			if size := use[dir]; size > 100_000 {
				fmt.Printf("%-9s disk %-11s %6.1f MB, %5d bytes/job\n", n.name, dir, float64(size)/1e6, size/done.Load())
			}
		}
	}
}

// BenchmarkOverload offers ten times the capacity of a mesh, which either its provider's slots or the CPUs limit. The
// load generator shares those CPUs, so only the first case has targets.
func BenchmarkOverload(b *testing.B) {
	b.Run("slots", func(b *testing.B) {
		m, l := newOverload(b, 500*time.Millisecond)
		const capacity, period = 32, 30 * time.Second
		normal := m.measure(l, 0, period)
		peak := m.measure(l, 1.5*capacity, period)
		m.measure(l, 10*capacity, period)
		before := m.sample(m.nodes[0])
		over := m.measure(l, 10*capacity, 2*period)
		if over.Goodput < 0.9*peak.Goodput || over.P95 > 2*normal.P95 || m.sample(m.nodes[0])[1] > 1.5*before[1] {
			b.Error("goodput fell below 90 % of its peak, the modest tenant's p95 doubled, or the heap kept growing")
		}
		if number(m.scrape(m.nodes[0]), "idlemesh_gateway_shed_total") < float64(over.Shed) || over.Shed == 0 {
			b.Errorf("the gateway's metrics do not count the %d shed submissions", over.Shed)
		}
		m.submitWhileOverloaded(l)
	})
	b.Run("cpu", func(b *testing.B) {
		m, l := newOverload(b, 0)
		for _, rate := range []float64{0, 100, 200, 400, 4000} {
			m.measure(l, rate, 15*time.Second)
		}
	})
}

func newOverload(b *testing.B, sleep time.Duration) (*loadMesh, meshtest.Load) {
	m := newLoadMesh(b, 1, "--slots", "16")
	key, heavy := m.tenant("heavy")
	_, modest := m.tenant("modest")
	m.Check(meshtest.RunJob(b.Context(), modest, cheapJob(sleep)))
	m.Check(meshtest.RunJob(b.Context(), heavy, cheapJob(sleep)))
	return m, meshtest.Load{
		Request: cheapJob(sleep), Modest: modest, Heavy: heavy, Endpoint: m.endpoint(key), ModestRate: 3,
	}
}

func (m *loadMesh) measure(l meshtest.Load, rate float64, period time.Duration) meshtest.LoadResult {
	r := l.Run(m, rate, period)
	s := m.sample(m.nodes[0])
	fmt.Printf("offered %4.0f/s  goodput %5.1f/s  shed %5d  modest p95 %-6v  gateway RSS %3.0f MB, heap %3.0f MB\n",
		r.Offered, r.Goodput, r.Shed, r.P95.Round(time.Millisecond), s[0], s[1])
	return r
}

// submitWhileOverloaded requires meshctl to show why it waits, and to get its job in once the overload ends.
func (m *loadMesh) submitWhileOverloaded(l meshtest.Load) {
	module := m.Path("job.wasm")
	m.Check(os.WriteFile(module, l.Request.Module, 0o600))
	var load sync.WaitGroup
	defer load.Wait()
	load.Go(func() { l.Run(m, 320, 10*time.Second) })
	var out []byte
	for range 20 { // A submission may happen to take a place that has just become free.
		var err error
		if out, err = m.Command("heavy", "submit", module, "--detach").CombinedOutput(); err != nil {
			m.Fatalf("%v: %s", err, out)
		}
		if bytes.Contains(out, []byte("overloaded")) && bytes.Contains(out, []byte("trying again in")) {
			fmt.Printf("%s", out)
			return
		}
	}
	m.Errorf("meshctl submit did not report the overload: %s", out)
}

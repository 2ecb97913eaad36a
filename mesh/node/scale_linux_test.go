package node_test

import (
	"cmp"
	"fmt"
	"log"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/node"
)

const (
	scaleGateways   = 10
	realProviders   = 50
	fakesPerProcess = 500
	scaleWindow     = time.Minute
)

// BenchmarkScale measures an idle mesh of ten gateways and one keeper, each in its own process, and then times jobs
// through each gateway in turn. IDLEMESH_PROVIDERS is the number of providers, 500 by default. Fifty of them are real
// nodes with simulated GPUs. The rest only advertise, because one machine cannot run thousands of nodes.
func BenchmarkScale(b *testing.B) {
	providers, _ := strconv.Atoi(cmp.Or(os.Getenv("IDLEMESH_PROVIDERS"), "500"))
	b.Setenv("GOMAXPROCS", "1") // Idle threads of so many processes would otherwise spin on the same few cores.
	b.Setenv("GOGC", "")        // CI's GOGC is meant for the compiler, and would inflate the gateways' memory.
	s, keeper, gateways := newLargeCluster(b)
	fleets := []*process{s.newProcess(roleEnv+"=fleet", fmt.Sprint(fleetEnv, "=", realProviders))}
	// One process with all the connections would stall for seconds in its garbage collector.
	for left := providers - realProviders; left > 0; left -= fakesPerProcess {
		fleets = append(fleets, s.newProcess(roleEnv+"=advertisers", fmt.Sprint(fleetEnv, "=", min(left, fakesPerProcess))))
	}
	for _, p := range fleets {
		s.start(p)
	}
	log.Print("the providers have started")
	var clients []*client.Client
	for _, g := range gateways {
		c, err := client.Dial(b.Context(), s.tenant, s.mesh, client.Config{Gateway: g.key.ID()})
		if err != nil {
			b.Fatal(err)
		}
		defer c.Close()
		clients = append(clients, c)
	}
	time.Sleep(30 * time.Second) // Providers disconnect from the gateways that are not their uplinks.
	groups := map[string][]*process{"gateway": gateways, "keeper": {keeper}, "providers": fleets}
	before := map[string]time.Duration{}
	for name, list := range groups {
		before[name], _ = usage(b, list)
	}
	time.Sleep(scaleWindow)
	metrics := map[string]float64{}
	for name, list := range groups {
		cpu, rss := usage(b, list)
		n := float64(len(list))
		if name == "providers" {
			n = 1
		}
		metrics[name+"-cpu-%"] = 100 * (cpu - before[name]).Seconds() / scaleWindow.Seconds() / n
		metrics[name+"-MB"] = float64(rss) / 1e6 / n
	}
	metrics["providers-listed"] = float64(fewestListed(b, clients))
	log.Print("measured the idle mesh: ", metrics)
	if _, err := clients[0].Deposit(b.Context(), s.tenant.ID(), 10_000*record.Credit, "bench"); err != nil {
		b.Fatal(err)
	}
	log.Print("running jobs")
	var took []time.Duration
	for b.Loop() {
		begin := time.Now()
		runJob(b, clients[len(took)%len(clients)], client.Request{Module: noop, MaxTotal: 1000, Retries: 3})
		took = append(took, time.Since(begin))
	}
	slices.Sort(took)
	metrics["job-p50-ms"], metrics["job-p95-ms"] = ms(took[len(took)/2]), ms(took[len(took)*95/100])
	for unit, value := range metrics {
		b.ReportMetric(value, unit)
	}
}

func newLargeCluster(b *testing.B) (s *cluster, keeper *process, gateways []*process) {
	s = &cluster{t: b, gate: &process{}}
	s.tenant = s.newProcess().key
	member := func(role string) (*process, record.Member) {
		socket, err := net.ListenPacket("udp", "127.0.0.1:0")
		if err != nil {
			b.Fatal(err)
		}
		defer socket.Close()
		addr := socket.LocalAddr().String()
		p := s.newProcess(roleEnv+"="+role, listenEnv+"="+addr)
		return p, record.Member{Key: p.key.PublicKey(), Addr: addr}
	}
	keeper, listed := member("keeper")
	file, err := node.Solo(keeper.key, s.tenant.PublicKey(), time.Now())
	if err != nil {
		b.Fatal(err)
	}
	file.Value.Keepers, file.Value.Gateways = []record.Member{listed}, nil
	for range scaleGateways {
		g, listed := member("gateway-only")
		gateways, file.Value.Gateways = append(gateways, g), append(file.Value.Gateways, listed)
	}
	if s.mesh, err = record.Sign(keeper.key, file.Value); err != nil {
		b.Fatal(err)
	}
	for _, p := range append([]*process{keeper}, gateways...) {
		s.start(p)
	}
	return s, keeper, gateways
}

// fewestListed returns the smallest number of providers that a gateway has in its order book.
func fewestListed(b *testing.B, clients []*client.Client) int {
	var counts []int
	for _, c := range clients {
		n := 0
		for _, err := range c.Nodes(b.Context()) {
			n++
			if err != nil {
				b.Fatal(err)
			}
		}
		counts = append(counts, n)
	}
	log.Print("the gateways list ", counts)
	return slices.Min(counts)
}

// usage returns the total CPU time and resident bytes of some processes.
func usage(b *testing.B, list []*process) (cpu time.Duration, rss int) {
	for _, p := range list {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.cmd.Process.Pid))
		if err != nil {
			b.Fatal(err)
		}
		fields := strings.Fields(string(stat))
		field := func(n int) int { // Fields are numbered as in proc_pid_stat(5).
			v, _ := strconv.Atoi(fields[n-1])
			return v
		}
		cpu += time.Duration(field(14)+field(15)) * 10 * time.Millisecond
		rss += field(24) * os.Getpagesize()
	}
	return cpu, rss
}

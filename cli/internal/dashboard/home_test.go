package dashboard

import (
	"cmp"
	"crypto/rand"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// The home fixture runs a single-node mesh that has no provider, and serves that mesh's dashboard.
type home struct {
	localnode.User
	node *localnode.Running
	url  string
}

// openHome fills a home directory's ledger with the given number of entries and serves its dashboard. There is one
// paid job in every perJob entries. Each job takes three entries.
func openHome(t testing.TB, dir string, entries uint64, perJob int) *home {
	h, refused := newHome(dir), new(Refusals)
	h.start(t, refused.Add)
	h.stop()
	h.grow(entries, perJob)
	h.start(t, refused.Add)
	s := must(web.Listen("0", web.Config{Token: "owner"}))
	var wg sync.WaitGroup
	wg.Go(func() { New(h.User, Config{Refused: refused}).Run(t.Context(), s) })
	t.Cleanup(func() { wg.Wait(); h.stop() })
	h.url = s.URL()
	return h
}

func newHome(dir string) *home {
	return &home{Home: dir, Key: must(identity.Open(localnode.KeyFile(dir)))}
}

func (h *home) start(t testing.TB, refused func(record.NodeID, error)) {
	cfg := localnode.EmbeddedConfig()
	cfg.Provider, cfg.Network.Refused = false, refused
	h.node = must(h.Start(t.Context(), must(localnode.TakeNodeLock(localnode.EmbeddedBase(h.Home))), cfg, false))
}

func (h *home) stop() {
	h.node.Stop()
	<-h.node.Done
}

func (h *home) grow(entries uint64, perJob int) {
	node, mint := must(identity.Open(localnode.NodeKeyFile(h.Home))),
		must(identity.Open(filepath.Join(h.Home, "mint.key")))
	l := must(ledger.Open(filepath.Join(localnode.EmbeddedBase(h.Home), "ledger"), h.node.Mesh, node,
		ledger.Config{Log: slog.New(slog.DiscardHandler)}))
	defer l.Close()
	for l.UnsignedHead().Size < entries {
		var batch []record.Raw
		add := func(by identity.Key, e record.Entry) {
			e.V, e.Idem = 1, unique()
			batch = append(batch, must(record.Sign(by, e)).Raw())
		}
		for _, e := range h.paidJob(node) {
			add(node, e)
		}
		for seq := must(l.NextSeq(mint.ID(), record.Ref{})); len(batch) < perJob; seq++ {
			add(mint, record.Entry{
				Kind: record.TypeDeposit, Seq: seq,
				Deposit: &record.Deposit{To: h.Key.ID(), Amount: 1, External: "=1+1<script>" + rand.Text()},
			})
		}
		for _, o := range must(l.Apply(batch)) {
			must(0, o.Err)
		}
	}
}

func unique() (r record.Ref) {
	rand.Read(r[:])
	return r
}

// paidJob returns the entries of a job that costs 10 microcredits.
func (h *home) paidJob(node identity.Key) []record.Entry {
	const work = 144e6
	nonce, expires := unique(), record.At(time.Now().Add(time.Hour))
	job := must(record.Sign(h.Key, record.Job{
		Body: unique(), Shards: 1, Tier: record.Silver, MaxPrice: record.Credit / 2, MaxTotal: 20, Expires: expires,
		Nonce: nonce[:16], Delegate: node.ID(),
	}))
	ref := job.Ref()
	bid := must(record.Sign(node, record.Bid{Job: ref, Ask: 1, Expires: expires}))
	lease := must(record.Sign(node, record.Lease{Bid: bid, Job: ref, Attempt: 1, Rate: record.Credit / 4, Reserve: 20}))
	receipt := must(record.Sign(node, record.Receipt{
		Lease: lease.Ref(),
		Job:   ref, Attempt: 1, End: record.Exited, Usage: record.Usage{Work: work, Meter: record.CPUTime},
	}))
	voucher := must(record.Sign(node, record.Voucher{
		Lease: lease.Ref(), N: 1, Amount: 10, Work: work, Receipt: receipt.Ref(),
	}))
	return []record.Entry{
		{Kind: record.TypeJob, Stream: ref, Job: &job},
		{Kind: record.TypeLease, Stream: ref, Seq: 1, Lease: &lease},
		{
			Kind: record.TypeSettle, Stream: ref, Seq: 2,
			Settle: &record.Settle{Receipt: receipt, Voucher: voucher, Last: true},
		},
	}
}

// ask returns a response body and the time to its first byte.
func (h *home) ask(method, target string) (string, time.Duration) {
	r, start := must(http.NewRequest(method, h.url+target, nil)), time.Now()
	r.Header.Set("Authorization", "Bearer owner")
	answer := must(http.DefaultClient.Do(r))
	defer answer.Body.Close()
	first := time.Since(start)
	return string(must(io.ReadAll(answer.Body))), first
}

// The settled method returns a page's HTML once all of the page's background computations have finished.
func (h *home) settled(target string) string {
	for ; ; time.Sleep(200 * time.Millisecond) {
		if page, _ := h.ask("GET", target); !strings.Contains(page, "Reading the ledger") &&
			!strings.Contains(page, "not answered yet") {
			return page
		}
	}
}

// BenchmarkPages renders pages for 10,000 jobs, with the ledger size from IDLEMESH_ENTRIES. Creating a million
// entries takes minutes, so IDLEMESH_BENCH_HOME can name a directory that keeps them.
func BenchmarkPages(b *testing.B) {
	entries := must(strconv.ParseUint(cmp.Or(os.Getenv("IDLEMESH_ENTRIES"), "30000"), 10, 64))
	h := openHome(b, cmp.Or(os.Getenv("IDLEMESH_BENCH_HOME"), b.TempDir()), entries, int(max(entries/10_000, 3)))
	for _, page := range []string{
		"provider", "tenant", "auditor", "auditor?type=settle", "auditor/entries/3", "operator",
	} {
		b.Run(page, func(b *testing.B) {
			start := time.Now()
			_, cold := h.ask("GET", "/"+page)
			h.settled("/" + page)
			sums := time.Since(start)
			var firsts []time.Duration
			for b.Loop() {
				_, first := h.ask("GET", "/"+page)
				firsts = append(firsts, first)
			}
			slices.Sort(firsts)
			b.ReportMetric(firsts[len(firsts)/2].Seconds()*1000, "first-byte-ms")
			b.ReportMetric(cold.Seconds()*1000, "cold-first-byte-ms")
			b.ReportMetric(sums.Seconds(), "cold-sums-s")
		})
	}
}

// BenchmarkGatewayStart measures how long a gateway and keeper takes from its start to its first answer. It uses the
// ledger of BenchmarkPages. The first start replays the whole log, and the others begin from a checkpoint.
func BenchmarkGatewayStart(b *testing.B) {
	entries := must(strconv.ParseUint(cmp.Or(os.Getenv("IDLEMESH_ENTRIES"), "30000"), 10, 64))
	h := newHome(cmp.Or(os.Getenv("IDLEMESH_BENCH_HOME"), b.TempDir()))
	h.start(b, nil)
	h.stop()
	h.grow(entries, int(max(entries/10_000, 3)))
	firstAnswer := func() time.Duration {
		begin := time.Now()
		h.start(b, nil)
		defer h.stop()
		cl := must(client.Dial(b.Context(), h.Key, h.node.Mesh,
			client.Config{Addrs: map[record.NodeID]string{h.node.ID(): h.node.Addr().String()}}))
		defer cl.Close()
		for _, err := range cl.Jobs(b.Context(), wire.JobsRequest{Limit: 1}) {
			must(0, err)
		}
		return time.Since(begin)
	}
	first, slowest := firstAnswer(), time.Duration(0)
	for b.Loop() {
		slowest = max(slowest, firstAnswer())
	}
	b.ReportMetric(first.Seconds(), "first-start-s")
	b.ReportMetric(slowest.Seconds(), "slowest-restart-s")
}

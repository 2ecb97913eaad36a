package ledger_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io/fs"
	"log/slog"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	voi "github.com/oasisprotocol/curve25519-voi/primitives/ed25519"

	"idlemesh/ledger"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// entriesEnv names the environment variable that sets the ledger size for these benchmarks. The documented figures
// are for a million entries, which take minutes to generate.
const entriesEnv = "IDLEMESH_ENTRIES"

func entries(t testing.TB, otherwise int) int {
	t.Helper()
	s := os.Getenv(entriesEnv)
	if s == "" {
		return otherwise
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < 10 {
		t.Fatalf("%s=%s: want a number of entries", entriesEnv, s)
	}
	return n
}

// grow appends n entries: complete jobs if the jobs flag is set, otherwise deposits with one signature each.
func (w *fixture) grow(t testing.TB, l *ledger.Ledger, n int, jobs bool) {
	t.Helper()
	if jobs {
		// This amount stays within the daily cap even when grow is called many times.
		w.apply(t, l, []record.Raw{w.deposit(1e3 * record.Credit)})
		n--
	}
	for n > 0 {
		var batch []record.Raw
		for n > 0 && len(batch) < 510 {
			if !jobs {
				batch, n = append(batch, w.deposit(1)), n-1
				continue
			}
			raws, _ := w.completeJob()
			batch, n = append(batch, raws...), n-len(raws)
		}
		w.now = w.now.Add(time.Second)
		w.apply(t, l, batch)
	}
}

// apply appends batch and fails the test if any entry is rejected.
func (w *fixture) apply(t testing.TB, l *ledger.Ledger, batch []record.Raw) {
	t.Helper()
	outs, err := l.Apply(batch)
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range outs {
		if o.Err != nil {
			t.Fatal(o.Err)
		}
	}
}

func (w *fixture) onDisk(t testing.TB, dir string) *ledger.Ledger {
	t.Helper()
	l, err := ledger.Open(dir, w.mesh, w.keeper, ledger.Config{
		Log: slog.New(slog.DiscardHandler), Now: func() time.Time { return w.now },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// BenchmarkAudit measures Verify, which recomputes signatures, rules, balances, the tree and all indexes. The
// baseline is raw batch verification of the same number of signatures on all cores.
func BenchmarkAudit(b *testing.B) {
	n := entries(b, 20_000)
	for _, kind := range []struct {
		name       string
		jobs       bool
		signatures float64 // signatures per entry
	}{{"deposits", false, 1}, {"jobs", true, 8.0 / 3}} {
		b.Run(kind.name, func(b *testing.B) {
			w := newFixture()
			l := w.onDisk(b, b.TempDir())
			w.grow(b, l, n, kind.jobs)
			size := float64(l.UnsignedHead().Size)
			for b.Loop() {
				if _, err := l.Verify(b.Context(), nil); err != nil {
					b.Fatal(err)
				}
			}
			rate, bare := float64(b.N)*size/b.Elapsed().Seconds(), rawVerify(b)
			b.ReportMetric(rate, "entries/s")
			b.ReportMetric(bare, "signatures/s")
			b.ReportMetric(100*rate*kind.signatures/bare, "%-of-floor")
		})
	}
}

// rawVerify returns the batch signature verifications per second that all cores achieve together.
func rawVerify(t testing.TB) float64 {
	t.Helper()
	const n = 256
	pub, secret, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	key, err := voi.NewExpandedPublicKey(voi.PublicKey(pub))
	if err != nil {
		t.Fatal(err)
	}
	msgs, sigs := make([][]byte, n), make([][]byte, n)
	for i := range msgs {
		msgs[i] = binary.BigEndian.AppendUint64(make([]byte, 400), uint64(i))
		sigs[i] = ed25519.Sign(secret, msgs[i])
	}
	const rounds = 8
	start := time.Now()
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for range rounds {
				v := voi.NewBatchVerifier()
				for i := range msgs {
					v.AddExpanded(key, msgs[i], sigs[i])
				}
				if ok, _ := v.Verify(rand.Reader); !ok {
					t.Error("a good signature does not verify")
				}
			}
		})
	}
	wg.Wait()
	return float64(n*rounds*runtime.GOMAXPROCS(0)) / time.Since(start).Seconds()
}

// BenchmarkQuery measures the 99th-percentile latency of a balance lookup, a page of 100 entries and an inclusion
// proof, the last two at random indexes.
func BenchmarkQuery(b *testing.B) {
	n := entries(b, 20_000)
	w := newFixture()
	l := w.onDisk(b, b.TempDir())
	w.grow(b, l, n, true)
	tenant, size := public(w.tenant).ID(), l.UnsignedHead().Size
	rng := mathrand.New(mathrand.NewPCG(1, 2))
	for name, ask := range map[string]func() error{
		"balance": func() error {
			_, err := l.Balance(account.ID{Kind: account.Tenant, Owner: tenant})
			return err
		},
		"page": func() error {
			for _, err := range l.Query(b.Context(),
				ledger.Query{Account: tenant, From: rng.Uint64N(size), Limit: 100}) {
				if err != nil {
					return err
				}
			}
			return nil
		},
		"proof": func() error {
			_, err := l.Prove(rng.Uint64N(size))
			return err
		},
	} {
		b.Run(name, func(b *testing.B) {
			var took []time.Duration
			for b.Loop() {
				start := time.Now()
				if err := ask(); err != nil {
					b.Fatal(err)
				}
				took = append(took, time.Since(start))
			}
			slices.Sort(took)
			b.ReportMetric(float64(took[(len(took)-1)*99/100].Microseconds())/1000, "p99-ms")
			b.ReportMetric(float64(size), "entries")
		})
	}
}

// TestScale checks the disk and memory use of a large ledger. It runs only if IDLEMESH_ENTRIES is set; the intended
// 1000000 takes several minutes.
func TestScale(t *testing.T) {
	if os.Getenv(entriesEnv) == "" {
		t.Skipf("set %s=1000000 to measure disk and memory; it takes minutes", entriesEnv)
	}
	n := entries(t, 0)
	w, dir := newFixture(), t.TempDir()
	l := w.onDisk(t, dir)
	var most uint64
	start := time.Now()
	for l.UnsignedHead().Size < uint64(n) {
		w.grow(t, l, min(20_000, n-int(l.UnsignedHead().Size)), true)
		most = max(most, resident(t))
		w.sampleReads(t, l)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	disk, size := dirSize(t, dir), l.UnsignedHead().Size
	t.Logf("%d entries in %v: %d bytes of disk an entry, at most %d MB resident",
		size, time.Since(start).Round(time.Second), disk/size, most>>20)
	if size >= 1_000_000 && disk/size > 650 {
		t.Errorf("%d bytes of disk an entry, want at most 650", disk/size)
	}
	if most > 300<<20 {
		t.Errorf("%d MB resident, want at most 300", most>>20)
	}
}

// sampleReads reads and proves entries across the log, as a keeper's clients would.
func (w *fixture) sampleReads(t *testing.T, l *ledger.Ledger) {
	t.Helper()
	size := l.UnsignedHead().Size
	for at := uint64(0); at < size; at += size/50 + 1 {
		if _, err := l.Prove(at); err != nil {
			t.Fatal(err)
		}
		if _, err := l.Entry(at); err != nil {
			t.Fatal(err)
		}
	}
}

// resident returns the resident memory of this process in bytes. It skips the test if /proc is unavailable.
func resident(t *testing.T) uint64 {
	t.Helper()
	b, err := os.ReadFile("/proc/self/status")
	if err != nil {
		t.Skip("resident memory is read from /proc/self/status: ", err)
	}
	for line := range strings.Lines(string(b)) {
		var kb uint64
		if _, err := fmt.Sscanf(line, "VmRSS: %d kB", &kb); err == nil {
			return kb << 10
		}
	}
	t.Fatal("no VmRSS in /proc/self/status")
	return 0
}

func dirSize(t *testing.T, dir string) (n uint64) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || d.Name() == "ballast" {
			return err
		}
		info, err := d.Info()
		if err == nil {
			n += uint64(info.Size())
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

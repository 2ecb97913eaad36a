package provider

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/provider/internal/benchmark"
	"idlemesh/mesh/provider/internal/envtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// fakeBenchWorker starts workers that immediately report measurement m, and counts the workers in n. If m is zero,
// the benchmark never finishes.
func fakeBenchWorker(n *int, m kernel.Measured) sandbox.StartFunc {
	return func(context.Context) (*sandbox.Process, error) {
		*n++
		agent, own := net.Pipe()
		done := make(chan struct{})
		go func() {
			defer close(done)
			c := frame.NewConn(own)
			defer c.Close()
			for {
				f, err := c.Receive()
				switch {
				case err != nil:
					return
				case f.Type == frame.TypeSetup:
					info, _ := cbor.Marshal(kernel.Info{Model: "cpu", Backend: "cpu"})
					c.Send(frame.TypeHello, 0, frame.Hello{Device: info, Hardware: "this chip"})
				case f.Type == frame.TypeMeasure && m.FLOPS > 0:
					b, _ := cbor.Marshal(m)
					c.Send(frame.TypeMeasured, 0, frame.Measured{End: true, Result: b})
				}
			}
		}()
		return &sandbox.Process{Conn: agent, Kill: own.Close, Wait: func() error { <-done; return nil }}, nil
	}
}

// The advertised speed comes from the stored benchmark if that is valid for this device. Otherwise the device is
// benchmarked once and the result is stored.
func TestBenchIsLoadedOrMeasured(t *testing.T) {
	m := kernel.Measured{FLOPS: 200e9, Bandwidth: 20e9} // FLOPS are 1 % and bandwidth is 4 % of the reference GPU's
	bench := func(key identity.Key, change func(*record.Bench)) []byte {
		// This benchmark has 3 % of the reference GPU's FLOPS and 2 % of its bandwidth.
		b := record.Bench{
			Model: "cpu", Backend: "cpu", Hardware: "this chip", FLOPS: 600e9, Bandwidth: 10e9,
			At: record.At(time.Now()),
		}
		change(&b)
		s, err := record.Sign(key, b)
		if err != nil {
			t.Fatal(err)
		}
		return s.Raw()
	}
	same, stranger := func(*record.Bench) {}, envtest.NewKey(t)
	for name, tc := range map[string]struct {
		file      func(identity.Key) []byte
		budget    time.Duration
		change    func(*Provider)
		speed     uint32
		measuring int
	}{
		"no file, benchmarking disabled": {speed: 1},
		"nothing":                        {budget: time.Second, speed: 10, measuring: 1},
		"valid file": {file: func(k identity.Key) []byte {
			return bench(k, same)
		}, budget: time.Second, speed: 20},
		"another node's benchmark": {file: func(identity.Key) []byte {
			return bench(stranger, same)
		}, budget: time.Second, speed: 10, measuring: 1},
		"other hardware": {file: func(k identity.Key) []byte {
			return bench(k, func(b *record.Bench) { b.Hardware = "that chip" })
		},
			budget: time.Second, speed: 10, measuring: 1},
		"too old": {file: func(k identity.Key) []byte {
			return bench(k, func(b *record.Bench) { b.At -= record.Span(31 * 24 * time.Hour) })
		},
			budget: time.Second, speed: 10, measuring: 1},
		"dated in the future": {file: func(k identity.Key) []byte {
			return bench(k, func(b *record.Bench) { b.At += record.Span(24 * time.Hour) })
		},
			budget: time.Second, speed: 10, measuring: 1},
		"nonsense": {file: func(identity.Key) []byte {
			return []byte("nonsense")
		}, budget: time.Second, speed: 10, measuring: 1},
		"endless": {file: func(identity.Key) []byte {
			return make([]byte, benchmark.MaxSize+1)
		}, budget: time.Second, speed: 10, measuring: 1},
		"not for sale": {budget: time.Second, change: func(p *Provider) {
			p.devices[0].state.State = policy.Reclaimed
		}, speed: 1},
		"device is busy": {
			budget: time.Second, change: func(p *Provider) { p.devices[0].running = 1 }, speed: 1,
		},
		"simulated device keeps its speed": {budget: time.Second, change: func(p *Provider) {
			p.devices[0].info.Simulated, p.devices[0].info.Speed = true, 77
		}, speed: 77},
	} {
		t.Run(name, func(t *testing.T) {
			n := 0
			key, path := envtest.NewKey(t), filepath.Join(t.TempDir(), "bench")
			if tc.file != nil {
				if err := os.WriteFile(path, tc.file(key), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			open := func() *Provider {
				p, err := New(Config{Key: key, Bench: path, Gauge: tc.budget,
					Mesh: record.Mesh{Params: record.DefaultParams()},
					Pool: sandbox.NewPool(sandbox.Config{Start: fakeBenchWorker(&n, m)})})
				if err != nil {
					t.Fatal(err)
				}
				p.devices[0].info = record.Device{Model: "cpu", Backend: "cpu", Speed: 1}
				p.devices[0].bench.hardware = "this chip"
				if tc.change != nil {
					tc.change(p)
				}
				p.updateBench(t.Context(), p.devices[0])
				p.updateBench(t.Context(), p.devices[0])
				return p
			}
			for range 2 { // the second iteration simulates a restart
				p := open()
				a := record.Advert{Device: p.devices[0].info, Bench: p.devices[0].bench.signed}
				if p.devices[0].info.Speed != tc.speed || n != tc.measuring ||
					p.devices[0].info.Speed > a.Proven(key.PublicKey(), record.DefaultParams()) {
					t.Errorf("speed %d after %d measurements, want %d after %d",
						p.devices[0].info.Speed, n, tc.speed, tc.measuring)
				}
			}
		})
	}
}

// A benchmark that the CLI stores while the node is running is picked up and advertised.
func TestNewBenchFileIsPickedUp(t *testing.T) {
	p := newTestProvider(t, 1)
	p.cfg.Bench, p.cfg.Mesh.Params = filepath.Join(t.TempDir(), "bench"), record.DefaultParams()
	p.devices[0].info.Backend = "cpu"
	p.updateBench(t.Context(), p.devices[0])
	for i, flops := range []uint64{200e9, 400e9} {
		b, err := record.Sign(p.cfg.Key, record.Bench{
			Backend: "cpu", FLOPS: flops, Bandwidth: 500e9, At: record.At(time.Now()),
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := StoreBench(p.cfg.Bench, b); err != nil {
			t.Fatal(err)
		}
		p.updateBench(t.Context(), p.devices[0])
		if want := uint32(10 * (i + 1)); p.devices[0].info.Speed != want {
			t.Errorf("speed %d, want %d", p.devices[0].info.Speed, want)
		}
	}
}

func TestBenchOfOtherHardwareKeepsStoredOne(t *testing.T) {
	p := newTestProvider(t, 1)
	p.cfg.Bench = filepath.Join(t.TempDir(), "bench.cbor")
	gpus := []string{"first GPU", "second GPU", "third GPU"}
	for _, hardware := range gpus {
		b, err := record.Sign(p.cfg.Key, record.Bench{Hardware: hardware, At: record.At(time.Now())})
		if err != nil {
			t.Fatal(err)
		}
		if err := StoreBench(p.cfg.Bench, b); err != nil {
			t.Fatal(err)
		}
	}
	for i, hardware := range gpus {
		if _, err := p.loadBench(&device{index: i, bench: benchState{hardware: hardware}}); err != nil {
			t.Errorf("%s: %v", hardware, err)
		}
	}
}

// If the owner's minimum price is too high for any job, the provider logs a warning, once for each price.
func TestWarnsOfUnreachableFloor(t *testing.T) {
	p := newTestProvider(t, 1)
	var logged bytes.Buffer
	p.devices[0].log, p.cfg.Mesh.Params = slog.New(slog.NewTextHandler(&logged, nil)), record.DefaultParams()
	for i, tc := range []struct {
		floor  record.Amount
		speed  uint32
		logged string
	}{
		{120_000, 1000, ""}, {120_000, 2, "0.000935"}, {120_000, 2, ""}, {935, 2, "0.000935"}, {100, 2, ""},
		{935, 2, "0.000935"}, {0, 0, ""},
	} {
		logged.Reset()
		p.devices[0].policy.Floor, p.devices[0].info.Speed = tc.floor, tc.speed
		p.warnOfFloor(p.devices[0])
		if got := logged.String(); (got == "") != (tc.logged == "") || !strings.Contains(got, tc.logged) {
			t.Errorf("step %d: logged %q, want %q", i, got, tc.logged)
		}
	}
}

// Each advertised benchmark is written to the ledger once. The write is retried while the keepers are unavailable,
// but not after a rejection.
func TestAttest(t *testing.T) {
	p := newTestProvider(t, 1)
	var sent []record.Ref
	away, refused := wire.Refuse(wire.Unavailable, "no leader"), wire.Refuse(wire.Invalid, "twice a day")
	var answer error
	p.cfg.Post = func(_ context.Context, e record.Entry) error {
		sent = append(sent, e.Attest.Ref())
		return answer
	}
	for i, tc := range []struct {
		answer error
		sent   int // total writes so far
	}{{away, 1}, {away, 2}, {nil, 3}, {nil, 3}, {refused, 4}, {refused, 4}} {
		if i == 0 || i == 4 { // switch to a new benchmark
			b, err := record.Sign(p.cfg.Key, record.Bench{FLOPS: uint64(i + 1), Bandwidth: 1})
			if err != nil {
				t.Fatal(err)
			}
			p.devices[0].bench.signed = &b
		}
		answer = tc.answer
		p.attest(t.Context(), p.devices[0])
		if len(sent) != tc.sent || sent[len(sent)-1] != p.devices[0].bench.signed.Ref() {
			t.Errorf("step %d: sent %d times, want %d", i, len(sent), tc.sent)
		}
	}
}

// The provider does not bid during a benchmark. If the owner reclaims the device, the benchmark is aborted and
// postponed.
func TestBenchYieldsToOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := 0
		p, err := New(Config{Key: envtest.NewKey(t), Gauge: time.Second, Policy: policy.Policy{Slots: 2},
			Mesh: record.Mesh{Params: record.DefaultParams()},
			Pool: sandbox.NewPool(sandbox.Config{Start: fakeBenchWorker(&n, kernel.Measured{})})})
		if err != nil {
			t.Fatal(err)
		}
		p.runCtx, p.devices[0].info = t.Context(), record.Device{Model: "cpu", Backend: "cpu", Speed: 1}
		gateway := envtest.NewKey(t)
		job, err := record.Sign(envtest.NewKey(t), record.Job{Tier: record.Bronze, Delegate: gateway.ID(), Shards: 1})
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			p.updateBench(t.Context(), p.devices[0])
		}()
		synctest.Wait()
		if _, err := p.bid(t.Context(), wire.Caller{ID: gateway.ID()}, wire.Solicitation{Job: job, N: 1}); !wire.Is(err,
			wire.Unavailable) {
			t.Errorf("bid during a benchmark: got %v, want Unavailable", err)
		}
		if o, err := p.handleCommand(t.Context(), wire.Caller{},
			wire.WishRequest{Wish: uint8(policy.Pause)}); err != nil || o.State != policy.Reclaimed.String() {
			t.Errorf("pause: %+v, %v", o, err)
		}
		<-done
		if p.devices[0].bench.signed != nil || p.devices[0].bench.tried || n != 1 {
			t.Errorf("after a pause: bench %v, tried %v, %d workers",
				p.devices[0].bench.signed, p.devices[0].bench.tried, n)
		}
		p.updateBench(t.Context(), p.devices[0]) // still paused
		if n != 1 {
			t.Error("the device was benchmarked while paused")
		}
	})
}

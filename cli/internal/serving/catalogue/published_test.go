package catalogue

import (
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

func smallEntry(t *testing.T) Entry {
	f, err := os.Create(filepath.Join(t.TempDir(), "m.gguf"))
	if err == nil {
		defer f.Close()
		err = modeltest.Small("llama", gguf.Q8).Write(f)
	}
	if err != nil {
		t.Fatal(err)
	}
	e, err := Describe(t.Context(), f.Name(), llm.BatchLimits{Texts: 2, Context: 64, Cache: 64}, noProgress)
	if err != nil {
		t.Fatal(err)
	}
	e.Name, e.Licence = "m", "mit"
	return e
}

func noProgress(string, int64, int64) {}

func TestGatewayRefusesInvalidPublications(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t)
		cl, stranger := m.FundedClient(), meshtest.NewKey(t)
		inputs := []client.Input{{Open: func() (io.ReadCloser, error) {
			return io.NopCloser(strings.NewReader("x")), nil
		}}}
		good, err := cl.Publish(t.Context(), wire.Publication{Name: "m", Licence: "mit"}, inputs, nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := wire.Call(t.Context(), m.Endpoint(stranger), m.Gate.Key.ID(), wire.Publish,
			wire.PublishRequest{Model: good}); !wire.Is(err, wire.Denied) {
			t.Errorf("another key's publication gave %v", err)
		}
		tenant := m.Endpoint(m.Tenant)
		send := func(change func(*wire.Publication)) error {
			p := good.Value
			p.Blobs = slices.Clone(p.Blobs)
			change(&p)
			signed, _ := record.Sign(m.Tenant, p)
			_, err := wire.Call(t.Context(), tenant, m.Gate.Key.ID(), wire.Publish, wire.PublishRequest{Model: signed})
			return err
		}
		for name, change := range map[string]func(*wire.Publication){
			"no licence":   func(p *wire.Publication) { p.Licence = "" },
			"older":        func(p *wire.Publication) { p.At-- },
			"future":       func(p *wire.Publication) { p.At = p.Expires() },
			"missing blob": func(p *wire.Publication) { p.Blobs[0].Ref[0]++ },
			"private blob": func(p *wire.Publication) { p.Blobs[0].Key = make([]byte, 32) },
			"too large":    func(p *wire.Publication) { p.Description = make([]byte, 200<<10) },
		} {
			if err := send(change); !wire.Is(err, wire.Invalid) {
				t.Errorf("%s: %v", name, err)
			}
		}
		for i := range 64 {
			if err := send(func(p *wire.Publication) {
				p.Name += strings.Repeat("x", i+1)
			}); (err != nil) != (i == 63) {
				t.Fatalf("model %d: %v", i+2, err)
			}
		}
	})
}

func FuzzPublishedDescription(f *testing.F) {
	e := Entry{Hash: strings.Repeat("a", 64), Files: []File{{}}}
	e.Batch = 1
	for _, change := range []func(*description){
		func(*description) {}, func(d *description) { d.Entry.Files = []File{{Path: "/etc/passwd"}} },
		func(d *description) { d.Entry.Adapter = &File{Path: "key"} },
		func(d *description) { d.Entry.Engine.Draft = &File{Path: "key"} },
		func(d *description) { d.Entry.Engine.KV = "-stage=9" }, func(d *description) { d.Entry.Batch = 0 },
		func(d *description) { d.Footprint.Layers = []uint64{1, 1} },
	} {
		d := description{Entry: e, Footprint: llm.Footprint{Layers: []uint64{1}}}
		change(&d)
		b, _ := record.Encode(d)
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var l wire.Listing
		l.Model.Value = wire.Publication{Name: "m", Blobs: make([]record.Blob, 2), Description: b}
		p, err := openListing(l)
		if e := p.Entry; err == nil && (e.Files[0].Path != "" || e.Adapter != nil || e.Engine.Draft != nil ||
			e.Batch < 1 || len(e.Engine.KV) > 4 || len(e.storedNames()) != 2) {
			t.Errorf("accepted %+v", e)
		}
	})
}

func TestStrangerCannotReplaceThePublishedFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, e := meshtest.NewGateways(t, 2), smallEntry(t)
		cl := m.FundedClient()
		own, err := e.Publish(t.Context(), cl, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		listed, err := cl.Publications(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		stranger := meshtest.NewKey(t)
		if _, err := cl.Deposit(t.Context(), stranger.ID(), 5*meshtest.Price, "stranger"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		// Both copies are on one gateway, and are listed before the original. The first claims that a blob is empty.
		original, endpoint := listed[0].Model.Value, m.Endpoint(stranger)
		for name, size := range map[string]uint64{"a": 0, "b": original.Blobs[0].Size} {
			p := original
			p.Name, p.Blobs = name, slices.Clone(p.Blobs)
			p.Blobs[0].Size = size
			signed, _ := record.Sign(stranger, p)
			if _, err := wire.Call(t.Context(), endpoint, m.Gate.Key.ID(), wire.Publish,
				wire.PublishRequest{Model: signed}); err != nil {
				t.Fatal(err)
			}
		}
		inputs, err := own.Entry.WholeInputs(t.Context(), cl)
		if err != nil {
			t.Fatal(err)
		}
		if s := inputs[0].Stored; s.Blob.Size != original.Blobs[0].Size || len(s.Gateways) != 2 {
			t.Errorf("the first input is %+v", s)
		}
	})
}

func TestPublishedClaimsCannotSpoilTheListing(t *testing.T) {
	open := func(change func(*description)) (Published, error) {
		d := description{
			Entry:     Entry{Hash: strings.Repeat("a", 64), Files: []File{{}}},
			Footprint: llm.Footprint{Layers: []uint64{1}}, Figures: []DeviceStats{{PerSecond: 7, Entry: 9}},
		}
		d.Entry.Batch = 1
		change(&d)
		var l wire.Listing
		l.Model.Value = wire.Publication{Name: "m", Blobs: make([]record.Blob, 2)}
		l.Model.Value.Description, _ = record.Encode(d)
		return openListing(l)
	}
	p, err := open(func(*description) {})
	if want := []DeviceStats{{PerSecond: 7, Benchmark: true}}; err != nil || !slices.Equal(p.Stats.Figures, want) {
		t.Errorf("the figures are %+v, %v", p.Stats.Figures, err)
	}
	for name, change := range map[string]func(*description){
		"NaN":            func(d *description) { d.Figures[0].PerSecond = math.NaN() },
		"infinity":       func(d *description) { d.Figures[0].PerMillion = math.Inf(1) },
		"negative":       func(d *description) { d.Figures[0].Tokens = math.Inf(-1) },
		"long device":    func(d *description) { d.Figures[0].Device = strings.Repeat("x", 1<<10) },
		"long family":    func(d *description) { d.Entry.Family = strings.Repeat("x", 1<<10) },
		"negative cache": func(d *description) { d.Entry.Cache = -1 },
	} {
		if _, err := open(change); err == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}

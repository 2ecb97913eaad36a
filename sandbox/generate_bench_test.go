package sandbox_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/sandboxtest"
)

// BenchmarkGenerate measures end-to-end token generation by a Go guest in a worker process. It excludes startup and
// upload by subtracting the time of a one-token run. The 15M models have random weights.
//
// Each token reads all weights once, and two metrics compare that read rate with a baseline. For "of-dram-bandwidth",
// the baseline is the memory bandwidth of two threads, measured right after generating. For "of-cached-bandwidth", the
// baseline is the rate of rereading a model-sized buffer, which benefits from CPU caches.
func BenchmarkGenerate(b *testing.B) {
	wasm := sandboxtest.Example(b, "generate")
	b.Run("stories260K", func(b *testing.B) {
		dir := os.Getenv("IDLEMESH_TESTDATA")
		if dir == "" {
			b.Skip("IDLEMESH_TESTDATA is not set")
		}
		generate(b, wasm, read(b, dir, "stories260K.bin"), read(b, dir, "tok512.bin"), 512)
	})
	for version, name := range []string{1: "15M/f32", 2: "15M/q8"} {
		if name != "" {
			b.Run(name, func(b *testing.B) {
				model, vocabulary := random15M(version)
				generate(b, wasm, model, vocabulary, 200)
			})
		}
	}
}

// A generator runs the generate example on one model.
type generator struct {
	p *sandbox.Pool
	h *testHost
	s sandbox.Spec
}

func newGenerator(b *testing.B, wasm, model, vocabulary []byte) generator {
	g := generator{openPool(b, sandbox.Config{Dir: b.TempDir()}), newHost(wasm), spec(wasm)}
	g.s.Inputs = map[string]sandbox.Input{}
	for name, blob := range map[string][]byte{"model": model, "tokenizer": vocabulary} {
		g.h.blobs[nameOf(blob)] = blob
		g.s.Inputs[name] = sandbox.Input{Blob: nameOf(blob), Size: int64(len(blob))}
	}
	g.s.Limits = sandbox.Limits{Memory: 256 << 20, Wall: 300_000, Output: 1 << 20, VRAM: 1 << 30}
	g.run(b, 1, 1) // warm-up, which compiles the module
	return g
}

// run generates the given number of texts. The steps parameter is the number of tokens in each text.
func (g generator) run(b *testing.B, texts, steps int) (wrote float64, took time.Duration) {
	g.s.Args = []string{"-temperature", "0", "-steps", fmt.Sprint(steps)}
	for range texts {
		g.s.Args = append(g.s.Args, "-prompt", "")
	}
	began := time.Now()
	res, err := g.p.Execute(b.Context(), "alice", g.s, g.h)
	if err != nil || res.Exit != 0 {
		b.Fatalf("Execute = %+v, %v: %s", res, err, g.h.out("stderr"))
	}
	took = time.Since(began)
	for _, m := range res.Metrics {
		if m.Name == "tokens" {
			wrote = m.Value
		}
	}
	return wrote, took
}

// This helper runs the benchmark for one model and reports the highest token rate of any iteration. It also reports
// the median rate at which weights were read, relative to both DRAM bandwidth and cached bandwidth.
func generate(b *testing.B, wasm, model, vocabulary []byte, steps int) {
	const texts = 10 // enough texts to hide the variance of startup time
	g := newGenerator(b, wasm, model, vocabulary)
	memory, cached := ones(beyondCaches), ones(len(model))
	fastest := 0.0
	var ofMemory, ofCached []float64
	for b.Loop() {
		_, start := g.run(b, 1, 1)
		wrote, took := g.run(b, texts, steps)
		rate := (wrote - 1) / (took - start).Seconds()
		fastest = max(fastest, rate)
		ofMemory = append(ofMemory, rate*float64(len(model))/readRate(memory))
		ofCached = append(ofCached, rate*float64(len(model))/readRate(cached))
	}
	slices.Sort(ofMemory)
	slices.Sort(ofCached)
	b.ReportMetric(fastest, "tokens/s")
	b.ReportMetric(ofMemory[len(ofMemory)/2], "of-dram-bandwidth")
	b.ReportMetric(ofCached[len(ofCached)/2], "of-cached-bandwidth")
	b.ReportMetric(0, "ns/op")
}

// BenchmarkTranscript measures the per-token overhead of recording, excluding startup and inputs as BenchmarkGenerate
// does. The "start-ms" metric is the overhead for a one-token run, which reads 1 MB of weights. Recorded and plain
// runs alternate, and the fastest run of each kind is used.
func BenchmarkTranscript(b *testing.B) {
	dir := os.Getenv("IDLEMESH_TESTDATA")
	if dir == "" {
		b.Skip("IDLEMESH_TESTDATA is not set")
	}
	wasm := sandboxtest.Example(b, "generate")
	plain := newGenerator(b, wasm, read(b, dir, "stories260K.bin"), read(b, dir, "tok512.bin"))
	recorded := plain
	recorded.s.Record = true
	least := [4]time.Duration{time.Hour, time.Hour, time.Hour, time.Hour}
	for b.Loop() {
		for i, g := range []generator{plain, recorded, plain, recorded} {
			_, took := g.run(b, 1, []int{1, 512}[i/2])
			least[i] = min(least[i], took)
		}
	}
	without, with := least[2]-least[0], least[3]-least[1]
	b.ReportMetric(100*(with.Seconds()/without.Seconds()-1), "overhead-%")
	b.ReportMetric(float64((least[1]-least[0]).Microseconds())/1000, "start-ms")
	b.ReportMetric(float64(len(plain.h.out(sandbox.Transcript))), "transcript-bytes")
	b.ReportMetric(0, "ns/op")
}

// random15M returns a random model with the shape of stories15M, and a vocabulary for it. The model has tied
// embeddings, so generating one token reads every weight.
func random15M(version int) (model, vocabulary []byte) {
	const dim, hidden, layers, heads, vocab, context, group = 288, 768, 6, 6, 32000, 256, 32
	r := rand.New(rand.NewPCG(1, 2))
	model, _ = binary.Append(nil, binary.LittleEndian,
		[]int32{0x616b3432, int32(version), dim, hidden, layers, heads, heads, vocab, context})
	model = append(model, 1)
	model, _ = binary.Append(model, binary.LittleEndian, int32(group))
	model = append(model, make([]byte, 256-len(model))...)
	numbers := func(n int, least, width float32) {
		v := make([]float32, n)
		for i := range v {
			v[i] = least + width*r.Float32()
		}
		model, _ = binary.Append(model, binary.LittleEndian, v)
	}
	numbers((2*layers+1)*dim, 1, 0)
	tensor := func(copies, n int) {
		for range copies {
			if version == 1 {
				numbers(n, -0.1, 0.2)
				continue
			}
			for range n {
				model = append(model, byte(r.IntN(255)-127))
			}
			numbers(n/group, 0.0005, 0.0001)
		}
	}
	tensor(1, vocab*dim)
	tensor(4*layers, dim*dim)
	tensor(3*layers, dim*hidden)
	vocabulary, _ = binary.Append(nil, binary.LittleEndian, int32(8))
	for i := range vocab {
		piece := fmt.Sprintf("<%05d>", i)
		vocabulary, _ = binary.Append(vocabulary, binary.LittleEndian, float32(0))
		vocabulary, _ = binary.Append(vocabulary, binary.LittleEndian, int32(len(piece)))
		vocabulary = append(vocabulary, piece...)
	}
	return model, vocabulary
}

// beyondCaches is a buffer size in bytes that is far larger than any CPU cache. The STREAM bandwidth benchmark asks
// for four times the last-level cache: https://www.cs.virginia.edu/stream/ref.html.
const beyondCaches = 1 << 30

// ones returns size bytes of memory filled with ones. The memory must be written to, because untouched pages all map
// to the same zero page.
func ones(size int) []uint64 {
	words := make([]uint64, size/128*16)
	for i := range words {
		words[i] = 1
	}
	return words
}

// readRate returns the bytes per second at which two threads repeatedly read the given slice, as the best of three
// trials.
func readRate(words []uint64) float64 {
	rounds := 1 + beyondCaches/(8*len(words))
	least := time.Hour
	var sink [2]uint64
	for range 3 {
		began := time.Now()
		var wg sync.WaitGroup
		for half := range 2 {
			wg.Go(func() {
				var a, b uint64 // Reading two words per cache line is enough to make the CPU fetch the whole line.
				for range rounds {
					for v := words[half*len(words)/2:][:len(words)/2]; len(v) >= 8; v = v[8:] {
						a, b = a+v[0], b+v[4]
					}
				}
				sink[half] = a + b
			})
		}
		wg.Wait()
		least = min(least, time.Since(began))
	}
	if sink[0]+sink[1] != uint64(rounds*len(words)/4) {
		panic("ones do not add up")
	}
	return 8 * float64(rounds*len(words)) / least.Seconds()
}

// BenchmarkCommand measures the cost per small kernel command by repeatedly submitting a list of 4,096.
func BenchmarkCommand(b *testing.B) {
	const list, rounds, base = kernel.MaxCommands, 100, 65536
	c := kernel.Command{Op: kernel.Fill, M: 1, N: 1, Dst: kernel.Operand{Buffer: 1}}
	data, _ := binary.Append(nil, binary.LittleEndian, []uint32{uint32(c.Op), 0, 1, 0, 0, 0})
	data = append(data, make([]byte, kernel.Size-len(data))...)
	binary.LittleEndian.PutUint32(data[72:], c.M)
	binary.LittleEndian.PutUint32(data[76:], c.N)
	g := guest{pages: 12, locals: 1, data: strings.Repeat(" ", base) + strings.Repeat(string(data), list)}
	g.imports = []imp{
		{"mesh_gpu_v1", "alloc", []byte{vi64}, []byte{vi32}},
		{"mesh_gpu_v1", "submit", []byte{vi32, vi32}, []byte{vi64}},
	}
	get, set := []byte{0x20, 0}, []byte{0x21, 0}
	// The guest submits the command list in a loop, once per round. It traps if a submit call returns 0, which means
	// failure.
	body := func(rounds int64) []byte {
		return do(i64(64), call(0), drop, i64(rounds), set, []byte{0x03, 0x40},
			i32(base), i32(list), call(1), []byte{0x50, 0x04, 0x40}, unreachable, []byte{0x0b},
			get, i64(-1), []byte{0x7c}, set, get, []byte{0x50, 0x45, 0x0d, 0, 0x0b})
	}
	p := openPool(b, sandbox.Config{Dir: b.TempDir()})
	run := func(rounds int64) time.Duration {
		g.code = body(rounds)
		wasm := g.wasm()
		s := spec(wasm)
		least := time.Hour
		for range 3 {
			began := time.Now()
			if res, err := p.Execute(b.Context(), "alice", s, newHost(wasm)); err != nil || res.End != sandbox.Exited {
				b.Fatal(res, err)
			}
			least = min(least, time.Since(began))
		}
		return least
	}
	for b.Loop() {
		each := (run(rounds+1) - run(1)) / (rounds * list)
		b.ReportMetric(float64(each), "ns/command")
	}
	b.ReportMetric(0, "ns/op")
}

package meshtest

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"idlemesh/ledger/record"
)

// A Probe is a generated module that goes up to its limits or beyond them, with the limits of its job. The module does
// some work, runs up to three probes, prints a digest of the results of its calls, and then returns, fails or traps.
type Probe struct {
	Kinds  []string // what the module probes, in order
	Module []byte
	Limits record.Limits
	// CancelAfter, if not zero, is how long after the module's first progress report the tenant should cancel the job.
	CancelAfter time.Duration
}

// These are the indexes of a probe's imports, and of its one function.
const (
	probePoll = iota
	probeWrite
	probePwrite
	probeOpen
	probeClose
	probeMkdir
	probeExit
	probeAlloc
	probeProgress
	probeStart
)

const (
	pageSize = 1 << 16
	rootFD   = 3
	// These are the opcodes that only probes use.
	unreachable, i32Load, i32Store, memoryGrow = 0x00, 0x28, 0x36, 0x40
	i32Sub, i32And, i32Or                      = 0x6b, 0x71, 0x72
)

// A prober assembles a Probe. In its code, local 0 counts a loop down and local 1 holds the digest.
type prober struct {
	Probe
	rng  *rand.Rand
	data []byte // the initial memory
}

// NewProbe returns the probe with the given seed. Six consecutive seeds begin with the six kinds of limit.
func NewProbe(seed uint64) Probe {
	rng := rand.New(rand.NewPCG(seed, 0))
	p := prober{rng: rng, data: make([]byte, textAddr), Limits: record.Limits{
		Memory: 1 << (20 + rng.IntN(7)), Output: 1 << (10 + rng.IntN(12)), VRAM: 1 << (16 + rng.IntN(10)),
		Wall: 2000 + rng.Uint64N(60_000),
	}}
	kinds := []struct {
		name string
		code func() []byte
	}{
		{"memory", p.memory}, {"files", p.files}, {"output", p.output}, {"time", p.time},
		{"device memory", p.deviceMemory}, {"cancellation", p.cancellation},
	}
	code := slices.Concat(repeat(1+rng.IntN(200_000)),
		const64(1), const64(1), const32(0), const32(0), []byte{call, probeProgress})
	next := int(seed % uint64(len(kinds)))
	for range 1 + rng.IntN(3) {
		p.Kinds, code = append(p.Kinds, kinds[next].name), append(code, kinds[next].code()...)
		next = rng.IntN(len(kinds))
	}
	p.Module = p.assemble(slices.Concat(code, const32(counterAddr), []byte{get, 1, i32Store, 2, 0},
		digest(probeWrite, const32(1), p.iovec(counterAddr, 4), const32(1), const32(resultAddr)),
		oneOf(rng, nil, append(const32(1), call, probeExit), []byte{unreachable})))
	return p.Probe
}

func (p *prober) memory() []byte {
	pages := int(p.Limits.Memory / pageSize)
	grow := func(n int) []byte { return slices.Concat(const32(n), []byte{memoryGrow, 0}, mix()) }
	touch := slices.Concat(const32(pages*pageSize-4), []byte{get, 1, i32Store, 2, 0})
	return slices.Concat(
		oneOf(p.rng, grow(p.near(pages-2)), grow(57_344), grow(-1), repeat(pages+2, grow(1))), oneOf(p.rng, nil, touch))
}

// files probes the number of open files, the number of files, and the lengths of names and of all paths together.
func (p *prober) files() (code []byte) {
	dir, name, count, closes := oneOf(p.rng, "out", "tmp"), 4, 3, true
	switch p.rng.IntN(8) {
	case 0:
		dir, count = "tmp", p.near(65_536)
	case 1:
		for range 15 {
			dir += "/" + strings.Repeat("d", 250)
			code = append(code, digest(probeMkdir, const32(rootFD), const32(p.store([]byte(dir))), const32(len(dir)))...)
		}
		count = oneOf(p.rng, 100, 4500)
	case 2, 3, 4:
		name = p.near(255)
	default:
		count, closes = p.near(1020), false
	}
	path := dir + "/" + strings.Repeat("f", name)
	at := p.store([]byte(path))
	// The last four letters of the name hold five bits of the counter each.
	rename := slices.Concat(const32(at+len(path)-4), const32(0x60606060))
	for i := range 4 {
		rename = slices.Concat(rename, []byte{get, 0}, const32(0x1f<<(5*i)), []byte{i32And}, const32(1<<(3*i)),
			[]byte{i32Mul, i32Or})
	}
	each := slices.Concat(rename, []byte{i32Store, 0, 0}, create(at, len(path)))
	if closes {
		each = append(each, digest(probeClose, createdFD())...)
	}
	return append(code, repeat(count, each)...)
}

// output writes to a stream or a file, either in sequence or at a large offset.
func (p *prober) output() []byte {
	path, limit := oneOf(p.rng, "out/large", "tmp/large"), int(p.Limits.Output)
	fd, chunk := oneOf(p.rng, const32(1), const32(2), createdFD()), min(limit/4, pageSize)
	write := digest(probeWrite, fd, p.iovec(0, chunk), const32(1), const32(resultAddr))
	sparse := digest(probePwrite, createdFD(), p.iovec(0, 1), const32(1),
		const64(oneOf(p.rng, int64(p.near(limit)), 1<<40, 1<<63-1)), const32(resultAddr))
	return append(create(p.store([]byte(path)), len(path)), oneOf(p.rng, repeat(p.near(limit/chunk), write), sparse)...)
}

// time sleeps until about the time limit or far beyond it, or spins or recurses without end.
func (p *prober) time() []byte {
	if p.rng.IntN(3) > 0 {
		return p.sleep(time.Duration(oneOf(p.rng, p.near(int(p.Limits.Wall)), 1e9)) * time.Millisecond)
	}
	p.Limits.Fuel = 1e6 + p.rng.Uint64N(2e7) // Virtual time stands still while a module computes.
	return oneOf(p.rng, []byte{loop, none, i32, 1, brIf, 0, end}, []byte{call, probeStart})
}

func (p *prober) deviceMemory() []byte {
	limit := int(p.Limits.VRAM)
	alloc := func(size int64) []byte { return digest(probeAlloc, const64(size)) }
	return oneOf(p.rng, alloc(int64(p.near(limit))), alloc(1<<40), alloc(-1), repeat(p.near(16), alloc(int64(limit/16))),
		repeat(5000, alloc(1)))
}

// cancellation works in ten short steps. The tenant cancels the job during them, or just as they end.
func (p *prober) cancellation() []byte {
	const pause = 150 * time.Millisecond
	p.CancelAfter = oneOf(p.rng, 1, 1+time.Duration(p.rng.Int64N(int64(11*pause))))
	return repeat(10, p.sleep(pause))
}

func (p *prober) sleep(d time.Duration) []byte {
	subscription := make([]byte, 48)
	subscription[16] = 1 // the monotonic clock
	binary.LittleEndian.PutUint64(subscription[24:], uint64(d))
	return digest(probePoll, const32(p.store(subscription)), const32(eventAddr), const32(1), const32(resultAddr))
}

// near returns a number within two of n.
func (p *prober) near(n int) int { return n - 2 + p.rng.IntN(5) }

// store adds b to the initial memory and returns its address.
func (p *prober) store(b []byte) int {
	at := (len(p.data) + 7) &^ 7
	p.data = slices.Concat(p.data, make([]byte, at-len(p.data)), b)
	return at
}

func (p *prober) iovec(at, size int) []byte {
	return const32(p.store(bytesOf([]uint32{uint32(at), uint32(size)})))
}

func (p *prober) assemble(code []byte) []byte {
	const i32, i64, wasi = 0x7f, 0x7e, "wasi_snapshot_preview1"
	var types, imports [][]byte
	for i, f := range []struct {
		module, name    string
		params, results []byte
	}{
		probePoll:     {wasi, "poll_oneoff", []byte{i32, i32, i32, i32}, []byte{i32}},
		probeWrite:    {wasi, "fd_write", []byte{i32, i32, i32, i32}, []byte{i32}},
		probePwrite:   {wasi, "fd_pwrite", []byte{i32, i32, i32, i64, i32}, []byte{i32}},
		probeOpen:     {wasi, "path_open", []byte{i32, i32, i32, i32, i32, i64, i64, i32, i32}, []byte{i32}},
		probeClose:    {wasi, "fd_close", []byte{i32}, []byte{i32}},
		probeMkdir:    {wasi, "path_create_directory", []byte{i32, i32, i32}, []byte{i32}},
		probeExit:     {wasi, "proc_exit", []byte{i32}, nil},
		probeAlloc:    {"mesh_gpu_v1", "alloc", []byte{i64}, []byte{i32}},
		probeProgress: {"mesh_job_v1", "progress", []byte{i64, i64, i32, i32}, nil},
	} {
		types = append(types, slices.Concat([]byte{0x60}, sized(f.params), sized(f.results)))
		imports = append(imports, slices.Concat(sized([]byte(f.module)), sized([]byte(f.name)), []byte{0, byte(i)}))
	}
	return slices.Concat([]byte("\x00asm\x01\x00\x00\x00"),
		section(1, append(types, []byte{0x60, 0, 0})...), section(2, imports...), section(3, []byte{probeStart}),
		section(5, []byte{0, 2}),
		section(7, append(sized([]byte("_start")), 0, probeStart), append(sized([]byte("memory")), 2, 0)),
		section(10, sized(slices.Concat([]byte{1, 2, i32}, code, []byte{end}))),
		section(11, slices.Concat([]byte{0, 0x41, 0, 0x0b}, sized(p.data))))
}

func oneOf[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

func const32(n int) []byte { return append([]byte{i32}, signed(int64(n))...) }

func const64(n int64) []byte { return append([]byte{i64}, signed(n)...) }

// mix returns code that adds the top of the stack to the digest.
func mix() []byte { return []byte{get, 1, i32, 31, i32Mul, i32Add, set, 1} }

// digest returns code that calls an import and adds its result to the digest.
func digest(function byte, args ...[]byte) []byte {
	return slices.Concat(slices.Concat(args...), []byte{call, function}, mix())
}

// repeat returns a loop that runs n times. Such loops cannot be nested.
func repeat(n int, body ...[]byte) []byte {
	return slices.Concat(const32(n), []byte{set, 0, loop, none}, slices.Concat(body...),
		[]byte{get, 0, i32, 1, i32Sub, tee, 0, brIf, 0, end})
}

// create returns code that creates the file whose path is at the given address.
func create(at, size int) []byte {
	const flagCreate, rightsToWrite = 1, 1<<2 | 1<<6
	return digest(probeOpen, const32(rootFD), const32(0), const32(at), const32(size), const32(flagCreate),
		const64(rightsToWrite), const64(0), const32(0), const32(iovecAddr))
}

// createdFD returns code that loads the descriptor of the file that was created last.
func createdFD() []byte { return append(const32(iovecAddr), i32Load, 2, 0) }

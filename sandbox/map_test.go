package sandbox_test

import (
	"bytes"
	"compress/gzip"
	_ "embed"
	"encoding/binary"
	"io"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/profile"
	"idlemesh/sandbox"
)

// tripling is a kernel k that stores three times each item's number.
const tripling = "\x00asm\x01\x00\x00\x00" + "\x01\x06\x01\x60\x02\x7f\x7f\x00" + "\x03\x02\x01\x00" +
	"\x07\x05\x01\x01k\x00\x00" + "\x0a\x0e\x01\x0c\x00\x20\x01\x20\x00\x41\x03\x6c\x36\x02\x00\x0b"

// mapping returns a guest that maps over three items, and then prints their rows and its last error.
func mapping(address int64, change func(*kernel.MapRequest)) []byte {
	const nameAt, iovecAt, rowsAt, errorAt, printed = 72, 80, 96, 108, 160
	request := kernel.MapRequest{Name: nameAt, NameSize: 1, Items: 3, Rows: 1, RowSize: 4}
	change(&request)
	data, _ := binary.Append(nil, binary.LittleEndian, request)
	data, _ = binary.Append(append(data, "k_______"...), binary.LittleEndian, [2]uint32{rowsAt, printed})
	device := func(name string, params ...byte) imp { return imp{"mesh_gpu_v1", name, params, []byte{vi32}} }
	drop := []byte{0x1a}
	return custom.Embed(guest{
		imports: []imp{
			device("alloc", vi64), device("map", vi32), device("read", vi32, vi64, vi32, vi32),
			device("last_error", vi32, vi32), wasi("fd_write", vi32, vi32, vi32, vi32),
		},
		pages: 1, data: string(data),
		code: do(i64(12), call(0), drop, i32(address), call(1), drop, i32(1), i64(0), i32(rowsAt), i32(12), call(2), drop,
			i32(errorAt), i32(printed), call(3), drop, i32(1), i32(iovecAt), i32(1), i32(iovecAt+8), call(4), drop),
	}.wasm(), []byte(tripling))
}

func TestMapIsProfiledAndReplayed(t *testing.T) {
	for _, version := range []kernel.Version{kernel.CustomVersion, kernel.LatestVersion} {
		profileAndReplayMap(t, version)
	}
}

func profileAndReplayMap(t *testing.T, version kernel.Version) {
	p, wasm := openPool(t, sandbox.Config{}), mapping(0, func(*kernel.MapRequest) {})
	h, s := newHost(wasm), spec(wasm)
	s.Kernels, s.Record, s.Profile = version, true, true
	res, err := p.Execute(t.Context(), "tenant", s, h)
	printed := h.out("stdout")
	if err != nil || strings.TrimRight(printed, "\x00") != "\x00\x00\x00\x00\x03\x00\x00\x00\x06" {
		t.Fatalf("printed %q: %+v, %v", printed, res, err)
	}
	isOwn := func(k profile.Kernel) bool { return k.Name == "k()" && k.Calls == 1 && k.ItemFuel == 8 }
	if rows := res.Profile.Kernels; len(rows) != 2 || !slices.ContainsFunc(rows, isOwn) {
		t.Errorf("the profile has %+v, want the kernel and the clearing of its report", rows)
	}
	again, err := replay(t, p, wasm, []byte(h.out(sandbox.Transcript)))
	if err != nil || again.out("stdout") != printed {
		t.Errorf("the replay printed %q: %v", again.out("stdout"), err)
	}
}

// Release 9f9fb921 has built the sample from kernellink's test program in C, which compares each row with a direct call
// of its kernel. The sample lacks only the module's debugging sections, and must never be rebuilt.
//
//go:embed testdata/9f9fb921-kernels.wasm.gz
var releasedKernels []byte

func TestReleasedKernelsRunInAStoredAndInANewJob(t *testing.T) {
	archive, err := gzip.NewReader(bytes.NewReader(releasedKernels))
	if err != nil {
		t.Fatal(err)
	}
	wasm, err := io.ReadAll(archive)
	if err != nil {
		t.Fatal(err)
	}
	p := openPool(t, sandbox.Config{})
	for _, version := range []kernel.Version{kernel.CustomVersion, kernel.RequestedVersion(wasm)} {
		h, s := newHost(wasm), spec(wasm)
		s.Kernels, s.Args = version, []string{"math"}
		res, err := p.Execute(t.Context(), "tenant", s, h)
		if printed := h.out("stdout"); err != nil || printed != "64 rows are right; cells 70 75 10 -10\n" {
			t.Errorf("version %d printed %q: %+v, %v", version, printed, res, err)
		}
	}
}

func TestMapRefusesHostileRequests(t *testing.T) {
	p := openPool(t, sandbox.Config{})
	for want, wasm := range map[string][]byte{
		"72 bytes at 65500 lie outside":   mapping(65500, func(*kernel.MapRequest) {}),
		"name lies outside":               mapping(0, func(q *kernel.MapRequest) { q.NameSize = 1 << 31 }),
		"//idlemesh:kernel in Go":         mapping(0, func(q *kernel.MapRequest) { q.NameSize = 2 }),
		`has no kernel "k_"`:              mapping(0, func(q *kernel.MapRequest) { q.NameSize = 2 }),
		"at most 64 arguments":            mapping(0, func(q *kernel.MapRequest) { q.ArgumentCount = 1 << 31 }),
		"24 bytes at 65530 lie outside":   mapping(0, func(q *kernel.MapRequest) { q.Arguments, q.ArgumentCount = 65530, 1 }),
		"Dst needs 16 bytes":              mapping(0, func(q *kernel.MapRequest) { q.Items = 4 }),
		"has no buffer 2":                 mapping(0, func(q *kernel.MapRequest) { q.Rows = 2 }),
		"item 5: it needs more fuel than": mapping(0, func(q *kernel.MapRequest) { q.First, q.Fuel = 5, 7 }),
	} {
		h, s := newHost(wasm), spec(wasm)
		s.Kernels = kernel.LatestVersion
		res, err := p.Execute(t.Context(), "tenant", s, h)
		if printed := h.out("stdout"); err != nil || res.End != sandbox.Exited || !strings.Contains(printed, want) {
			t.Errorf("printed %q, want %q: %+v, %v", printed, want, res, err)
		}
	}
}

// A job without the feature may run on a provider that declines own kernels.
func TestMapNeedsItsVersion(t *testing.T) {
	wasm := mapping(0, func(*kernel.MapRequest) {})
	h, s := newHost(wasm), spec(wasm)
	s.Kernels = kernel.CustomVersion - 1
	_, err := openPool(t, sandbox.Config{}).Execute(t.Context(), "tenant", s, h)
	if printed := h.out("stdout"); err != nil || !strings.Contains(printed, "has not asked for own kernels") {
		t.Errorf("printed %q: %v", printed, err)
	}
}

func TestAccumulatorOutsideAKernelEndsTheRun(t *testing.T) {
	add := imp{custom.ImportModule, "add", []byte{vi32, vi64}, nil}
	wasm := guest{imports: []imp{add}, pages: 1, code: do(i32(0), i64(1), call(0))}.wasm()
	res, err := openPool(t, sandbox.Config{}).Execute(t.Context(), "tenant", spec(wasm), newHost(wasm))
	if err != nil || res.End != sandbox.Trapped || !strings.Contains(res.Error, "outside a kernel") {
		t.Errorf("%+v, %v", res, err)
	}
}

package sandbox_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/sandbox"
)

// fromInput returns a guest that loads part of an input onto the device twice, reads n bytes back and prints them. If
// loading fails, it prints the error instead.
func fromInput(path string, off, size int64, n int64) guest {
	g := printing(1, strings.Repeat(".", int(n)))
	g.data += path
	at := int64(16 + n)
	g.imports = append(g.imports, imp{"mesh_gpu_v1", "buffer_from_input", []byte{vi32, vi32, vi64, vi64}, []byte{vi32}},
		imp{"mesh_gpu_v1", "read", []byte{vi32, vi64, vi32, vi32}, []byte{vi32}},
		imp{"mesh_gpu_v1", "last_error", []byte{vi32, vi32}, []byte{vi32}})
	load := do(i32(at), i32(int64(len(path))), i64(off), i64(size), call(1))
	g.code = do(load, []byte{0x45, 0x04, 0x40}, // if loading failed
		i32(4), i32(16), i32(500), call(3), []byte{0x36, 2, 0}, []byte{0x05}, load, i64(0), i32(16), i32(n), call(2),
		drop, []byte{0x0b}, g.code)
	return g
}

// A diskHost also serves blobs from files in dir.
type diskHost struct {
	*testHost
	dir string
}

func (f diskHost) Open(name string) (io.ReaderAt, error) {
	if b, err := f.testHost.Open(name); err == nil {
		return b, nil
	}
	if name == "lost" {
		return nil, errors.New("the disk is gone")
	}
	return os.Open(filepath.Join(f.dir, name))
}

// TestBufferFromInput loads ranges of a 6 GiB sparse file, which is larger than any guest's memory, and checks that
// invalid ranges are rejected.
func TestBufferFromInput(t *testing.T) {
	const size, mark = 6 << 30, 5<<30 + 12
	dir := t.TempDir()
	f, err := os.Create(filepath.Join(dir, "sparse"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte("beyond"), mark); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.Truncate(size), f.Close()); err != nil {
		t.Fatal(err)
	}
	p := openPool(t, sandbox.Config{})
	for name, tc := range map[string]struct {
		path      string
		off, size int64
		want      string
	}{
		"beyond 4 GiB":                       {"w", mark, 6, "beyond"},
		"absolute path":                      {"/in/w", mark, 6, "beyond"},
		"part of a blob":                     {"dir/part", 2, 6, "beyond"},
		"rest of the file":                   {"dir/part", 2, 0, "beyond"},
		"no such file":                       {"x", 0, 6, `no input "x"`},
		"directory":                          {"dir", 0, 6, `no input "dir"`},
		"parent directory":                   {"../w", 0, 6, "no input"},
		"no path":                            {"", 0, 6, "no input"},
		"across the end":                     {"w", size - 5, 6, "lie outside of input"},
		"past the end":                       {"w", size + 1, 0, "lie outside of input"},
		"negative offset":                    {"w", -1, 6, "lie outside of input"},
		"endless":                            {"w", 6, -1, "lie outside of input"},
		"nothing":                            {"w", size, 0, "at least one byte"},
		"past the input but within its blob": {"dir/part", 2, 7, "lie outside of input"},
		"larger than the VRAM quota":         {"w", 0, 0, "quota"},
	} {
		t.Run(name, func(t *testing.T) {
			wasm := fromInput(tc.path, tc.off, tc.size, 6).wasm()
			s, h := spec(wasm), newHost(wasm)
			s.Inputs = map[string]sandbox.Input{
				"w": {Blob: "sparse", Size: size}, "dir/part": {Blob: "sparse", Offset: mark - 2, Size: 8},
			}
			res, err := p.Execute(t.Context(), "alice", s, diskHost{h, dir})
			if err != nil || res.End != sandbox.Exited || !strings.Contains(h.out("stdout"), tc.want) {
				t.Errorf("printed %q, %+v, %v; want %q", h.out("stdout"), res, err, tc.want)
			}
		})
	}
	t.Run("a blob that cannot be read", func(t *testing.T) {
		wasm := fromInput("w", 0, 6, 6).wasm()
		s, h := spec(wasm), newHost(wasm)
		s.Inputs = map[string]sandbox.Input{"w": {Blob: "lost", Size: 6}}
		if res, err := p.Execute(t.Context(), "alice", s, diskHost{h, dir}); err == nil {
			t.Errorf("Execute = %+v, want an error", res)
		}
	})
	t.Run("a blob that ends early", func(t *testing.T) {
		wasm := fromInput("w", 0, 6, 6).wasm()
		s, h := spec(wasm), newHost(wasm)
		h.blobs["short"] = []byte("abc")
		s.Inputs = map[string]sandbox.Input{"w": {Blob: "short", Size: 6}}
		if res, err := p.Execute(t.Context(), "alice", s, h); err == nil {
			t.Errorf("Execute = %+v, want an error", res)
		}
	})
}

// TestWarmInputs checks that a tenant's next run reuses an input that is cached on the device, at the same fuel cost.
// Another tenant's run must not reuse the cached input, even with the same blob name.
func TestWarmInputs(t *testing.T) {
	p := openPool(t, sandbox.Config{})
	run := func(tenant, content string) (string, uint64) {
		wasm := fromInput("w", 0, 6, 6).wasm()
		s, h := spec(wasm), newHost(wasm)
		h.blobs["blob"] = []byte(content)
		s.Inputs = map[string]sandbox.Input{"w": {Blob: "blob", Size: 6}}
		res, err := p.Execute(t.Context(), tenant, s, h)
		if err != nil || res.End != sandbox.Exited {
			t.Fatalf("%+v, %v", res, err)
		}
		return h.out("stdout"), res.Usage.Fuel
	}
	cold, fuel := run("alice", "secret")
	// Serve different bytes under the same blob name, so that the output shows whether the cached copy was used.
	warm, again := run("alice", "differ")
	if cold != "secret" || warm != "secret" || fuel != again {
		t.Errorf("alice reads %q for %d fuel, then %q for %d", cold, fuel, warm, again)
	}
	if got, other := run("bob", "public"); got != "public" || other != fuel {
		t.Errorf("bob read %q for %d fuel, want \"public\" for %d", got, other, fuel)
	}
}

// TestDeviceMemoryIsZeroedBetweenRuns checks that neither another tenant nor a later run can read what a run wrote to
// the device.
func TestDeviceMemoryIsZeroedBetweenRuns(t *testing.T) {
	p := openPool(t, sandbox.Config{Slots: 2})
	const n, pages = 1 << 16, 8
	store := func() guest { // fills device buffers with a pattern
		g := guest{pages: 2, imports: []imp{{"mesh_gpu_v1", "alloc", []byte{vi64}, []byte{vi32}},
			{"mesh_gpu_v1", "write", []byte{vi32, vi64, vi32, vi32}, []byte{vi32}}}}
		g.code = do(i32(64), i32(0xa5), i32(n), []byte{0xfc, 0x0b, 0})
		for range pages {
			g.code = do(g.code, i64(n), call(0), i64(0), i32(64), i32(n), call(1), drop)
		}
		return g
	}().wasm()
	look := func() guest { // prints newly allocated device memory
		g := printing(1, "")
		g.pages = 2
		g.imports = append(g.imports, imp{"mesh_gpu_v1", "alloc", []byte{vi64}, []byte{vi32}},
			imp{"mesh_gpu_v1", "read", []byte{vi32, vi64, vi32, vi32}, []byte{vi32}})
		print := do(i32(4), i32(n), []byte{0x36, 2, 0}, g.code)
		g.code = nil
		for range pages {
			g.code = do(g.code, i64(n), call(1), i64(0), i32(16), i32(n), call(2), drop, print)
		}
		return g
	}().wasm()
	for _, who := range []string{"alice", "bob", "alice", "bob"} {
		if res, err := p.Execute(t.Context(), "alice", spec(store), newHost(store)); err != nil ||
			res.End != sandbox.Exited {
			t.Fatalf("%+v, %v", res, err)
		}
		h := newHost(look)
		if res, err := p.Execute(t.Context(), who, spec(look), h); err != nil || res.End != sandbox.Exited {
			t.Fatalf("%+v, %v", res, err)
		}
		got := h.out("stdout")
		if len(got) != n*pages || bytes.Contains([]byte(got), []byte{0xa5}) {
			t.Errorf("%s read %d bytes, want all zeros: %v",
				who, len(got), fmt.Sprintf("%.40x", strings.TrimLeft(got, "\x00")))
		}
	}
}

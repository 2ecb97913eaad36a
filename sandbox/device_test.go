package sandbox_test

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"idlemesh/sandbox"
)

// printingResultOf returns a guest that first executes the given instructions. The guest then calls the GPU host
// function named f with a result buffer at address 16, and prints that buffer.
func printingResultOf(f string, code ...[]byte) guest {
	g := printing(1, "")
	g.imports = append(g.imports, imp{"mesh_gpu_v1", f, []byte{vi32, vi32}, []byte{vi32}},
		imp{"mesh_gpu_v1", "alloc", []byte{vi64}, []byte{vi32}})
	store := []byte{0x36, 2, 0}
	g.code = do(do(code...), i32(4), i32(16), i32(500), call(1), store, g.code)
	return g
}

func TestDevice(t *testing.T) {
	p := openPool(t, sandbox.Config{Device: "sim:rtx4090"})
	run := func(g guest) string {
		h := newHost(g.wasm())
		if res, err := p.Execute(t.Context(), "alice", spec(g.wasm()), h); err != nil || res.Exit != 0 ||
			res.End != sandbox.Exited {
			t.Fatalf("Execute = %+v, %v", res, err)
		}
		return h.out("stdout")
	}
	var info struct {
		Model, Backend string
		VRAM           uint64
		Simulated      bool
	}
	if err := json.Unmarshal([]byte(run(printingResultOf("info"))), &info); err != nil || info.Model == "" ||
		!info.Simulated || info.VRAM == 0 {
		t.Errorf("info = %+v, %v", info, err)
	}
	if got := run(printingResultOf("last_error", i64(2<<20), call(2), drop)); !strings.Contains(got, "quota") {
		t.Errorf("last_error after an alloc beyond the limit: %q", got)
	}
	if got := run(printingResultOf("last_error", i64(1<<19), call(2), drop)); got != "" {
		t.Errorf("last_error after an alloc within it: %q", got)
	}
}

// checkSeccomp checks that every thread of a process has a seccomp filter.
func checkSeccomp(t *testing.T, pid string) {
	threads, err := filepath.Glob("/proc/" + pid + "/task/*/status")
	if err != nil || len(threads) == 0 {
		t.Fatal("no threads", err)
	}
	for _, path := range threads {
		if status, err := os.ReadFile(path); err == nil && !strings.Contains(string(status), "\nSeccomp:\t2\n") {
			t.Errorf("%s: no seccomp filter", path)
		}
	}
}

// TestConfined checks a worker's confinement from outside, through /proc.
func TestConfined(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("confinement is only implemented on Linux")
	}
	t.Setenv("SECRET", "of the agent")
	// Delay starting the pool's Run loop. That loop starts a spare worker, which the checks below could inspect
	// before its sandbox is set up.
	p := sandbox.NewPool(sandbox.Config{})
	defer func() {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := p.Run(ctx); err != nil {
			t.Error(err)
		}
	}()
	hello, err := p.Probe(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	pids := children(t)
	if len(pids) == 0 {
		t.Fatal("no worker")
	}
	for _, pid := range pids {
		if !slices.Contains(hello.Layers, "seccomp") {
			checkSeccomp(t, pid)
		}
		if env, err := os.ReadFile("/proc/" + pid + "/environ"); err == nil && strings.Contains(string(env), "SECRET") {
			t.Errorf("environment %q", env)
		}
		limits, err := os.ReadFile("/proc/" + pid + "/limits")
		if err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]string{
			"Max core file size": "0", "Max data size": strconv.Itoa(2 << 30), "Max open files": "128",
		} {
			_, rest, _ := strings.Cut(string(limits), name)
			if f := strings.Fields(rest); len(f) < 2 || f[0] != want || f[1] != want {
				t.Errorf("%s: %.40q, want %s", name, rest, want)
			}
		}
		if status, _ := os.ReadFile("/proc/" + pid + "/status"); !strings.Contains(string(status), "NoNewPrivs:\t1") {
			t.Error("the worker may gain privileges")
		}
	}
}

// children lists this process's children.
func children(t testing.TB) (pids []string) {
	dirs, err := os.ReadDir("/proc")
	if err != nil {
		t.Skip(err)
	}
	for _, d := range dirs {
		status, _ := os.ReadFile("/proc/" + d.Name() + "/status")
		if strings.Contains(string(status), "\nPPid:\t"+strconv.Itoa(os.Getpid())+"\n") {
			pids = append(pids, d.Name())
		}
	}
	return pids
}

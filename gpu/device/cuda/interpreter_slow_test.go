//go:build linux && cgo && slow

package cuda_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"idlemesh/gpu/device/cuda"
	"idlemesh/gpu/device/internal/ptx"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// An interpreter is the driver in testdata/interpreter. Unlike the fake driver, it executes the PTX that is shipped.
type interpreter struct{ library, log string }

func newInterpreter(t *testing.T) interpreter { return newInterpreterFor(t, ptx.Ampere) }

func newInterpreterFor(t *testing.T, capability int) interpreter {
	t.Helper()
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skip("gcc is required to build the PTX interpreter")
	}
	dir := t.TempDir()
	in := interpreter{filepath.Join(dir, "libcuda.so"), filepath.Join(dir, "log")}
	out, err := exec.Command("gcc", "-shared", "-fPIC", "-O2", "-w", `-DLOG="`+in.log+`"`,
		fmt.Sprint("-DCAPABILITY=", capability), "-o", in.library, "testdata/interpreter/libcuda.c", "-lm").CombinedOutput()
	if err != nil {
		t.Fatalf("compile the interpreter: %v\n%s", err, out)
	}
	return in
}

func (in interpreter) open(t *testing.T) *cuda.Backend {
	t.Helper()
	b, err := cuda.OpenLibrary(in.library, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return b
}

func shippedModules(t *testing.T) map[string]string {
	t.Helper()
	all, err := cuda.Modules(ptx.Ampere)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// Slow: it interprets every instruction of the conformance suite, with both sets of kernels.
func TestShippedPTX(t *testing.T) {
	in := newInterpreter(t)
	t.Run("conformance", func(t *testing.T) { conform(t, in.open(t)) })
	t.Run("golden vectors", func(t *testing.T) {
		b := in.open(t)
		for _, fast := range []bool{false, true} {
			b.UseFastKernels(fast)
			if err := selftest.Verify(b); err != nil {
				t.Errorf("with fast kernels %v: %v", fast, err)
			}
		}
	})
	t.Run("trials", func(t *testing.T) {
		choices, err := in.open(t).Choices(func(int, int, string) {})
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range choices {
			if c.Wrong {
				t.Errorf("%+v", c)
			}
		}
	})

	// A trial turns a trap into a reason not to use the kernel, so only the log shows every trap.
	log, err := os.ReadFile(in.log)
	if err != nil {
		t.Fatal(err)
	}
	for _, trap := range regexp.MustCompile(`(?m)^trap .*`).FindAll(log, 20) {
		t.Errorf("%s", trap)
	}
	idle := shippedModules(t)
	total := len(idle)
	for _, ran := range regexp.MustCompile(`(?m)^ran (\w+)`).FindAllSubmatch(log, -1) {
		delete(idle, string(ran[1]))
	}
	for name := range idle {
		t.Errorf("no case has run the kernel %s", name)
	}
	t.Logf("%d of %d kernels have run", total-len(idle), total)
}

// soundKernel stands in for fill. Each thread passes its index to a neighbour through shared memory.
const soundKernel = `.visible .entry fill(.param .u64 dst)
{
	.reg .pred %p<2>;
	.reg .b32 %r<4>;
	.reg .b64 %rd<8>;
	.shared .align 4 .b8 slots[1024];
	ld.param.u64 %rd1, [dst];
	mov.u32 %r1, %tid.x;
	setp.eq.u32 %p1, %r1, 0;
	mul.wide.u32 %rd2, %r1, 4;
	mov.u64 %rd3, slots;
	add.s64 %rd4, %rd3, %rd2;
	st.shared.u32 [%rd4], %r1;
	bar.sync 0;
	xor.b64 %rd5, %rd2, 4;
	add.s64 %rd6, %rd3, %rd5;
	ld.shared.u32 %r2, [%rd6];
	shfl.sync.idx.b32 %r3, %r2, 0, 31, -1;
	add.s64 %rd7, %rd1, %rd2;
	st.global.u32 [%rd7], %r3;
END:
	ret;
}`

// A pass of TestShippedPTX means something only if the interpreter notices each kind of error.
//
// Slow: it compiles the interpreter.
func TestInterpreterTraps(t *testing.T) {
	in := newInterpreter(t)
	run := func(t *testing.T, modules map[string]string, c kernel.Command) error {
		b := in.open(t)
		b.SetModules(modules)
		_, err := selftest.NewCase("planted", selftest.Ordinary, c).Run(b)
		return err
	}
	const barrier, shuffle = "bar.sync 0;", "shfl.sync"
	const store, copied = "st.shared.u32 [%rd4], %r1;", "cp.async.ca.shared.global [%rd4], [%rd1], 4;\n"
	const commit, wait, early = "cp.async.commit_group;\n", "cp.async.wait_group 0;", "before its copy's wait"
	for name, tc := range map[string]struct{ old, planted, trap string }{
		"none":                      {},
		"a misaligned store":        {"[%rd7]", "[%rd7+2]", "misaligned address"},
		"a store past a buffer":     {"[%rd7]", "[%rd7+4]", "out of bounds"},
		"a load past shared data":   {"[%rd6]", "[%rd6+4]", "outside its variable"},
		"a missing barrier":         {barrier, "", "data race"},
		"a divergent barrier":       {barrier, "@%p1 bar.sync 0;\n\t@!%p1 bar.sync 0;", "different barriers"},
		"a divergent shuffle":       {shuffle, "@%p1 bra END;\n\t" + shuffle, "warp instruction together"},
		"a false uniform branch":    {shuffle, "@%p1 bra.uni END;\n\t" + shuffle, "uniform branch diverges"},
		"an awaited copy":           {store, copied + commit + wait, ""},
		"an earlier group":          {store, copied + commit + commit + "cp.async.wait_group 1;", ""},
		"a read before the wait":    {store, copied + commit, early},
		"an uncommitted copy":       {store, copied + wait, early},
		"a wait that spares it":     {store, copied + commit + "cp.async.wait_group 1;", early},
		"a wait behind the barrier": {barrier, copied + commit + barrier + wait, "data race"},
		"a missing return":          {"ret;", "", "passes the end"},
		"an unwritten pointer":      {"ld.param.u64 %rd1, [dst];", "", "address"},
		"an unknown instruction":    {"xor.b64", "cnot.b64", "compile kernel fill"},
		"an unimplemented variant":  {"0, 31, -1", "0, 15, -1", "unsupported form"},
	} {
		t.Run(name, func(t *testing.T) {
			module := strings.Replace(soundKernel, tc.old, tc.planted, 1)
			err := run(t, map[string]string{"fill": module}, kernel.Command{Op: kernel.Fill, M: 1, N: 256})
			if (err == nil) != (tc.trap == "") || err != nil && !strings.Contains(err.Error(), tc.trap) {
				t.Errorf("got %v, want %q", err, tc.trap)
			}
		})
	}
	t.Run("a shipped kernel without its barriers", func(t *testing.T) {
		modules := shippedModules(t)
		modules["rmsnorm"] = regexp.MustCompile(`bar\.sync\s+0;`).ReplaceAllString(modules["rmsnorm"], "")
		err := run(t, modules, kernel.Command{Op: kernel.RMSNorm, M: 1, N: 1000})
		if err == nil || !strings.Contains(err.Error(), "data race") {
			t.Errorf("got %v, want a data race", err)
		}
	})
}

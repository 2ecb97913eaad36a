//go:build slow

package kernellink_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/modelfit"
	"idlemesh/cli/internal/proctest"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// load does what meshctl submit does with a module or a directory.
func load(t *testing.T, path string) ([]byte, error) {
	t.Helper()
	proctest.Need(t, "make", "clang-22", "rustc")
	var stderr bytes.Buffer
	job := jobspec.Options{Source: jobspec.Setting{Text: path}}
	err := job.Load(t.Context(), term.Terminal{In: bytes.NewReader(nil), Err: &stderr}, new(modelfit.Fitter))
	if strings.Contains(stderr.String(), "warning") || strings.Contains(stderr.String(), "error") {
		t.Errorf("the compiler says:\n%s", &stderr)
	}
	return job.Module, err
}

// A host serves a module, and collects all that it prints.
type host struct {
	module []byte
	bytes.Buffer
}

func (h *host) Open(string) (io.ReaderAt, error)      { return bytes.NewReader(h.module), nil }
func (h *host) Create(string) (io.WriteCloser, error) { return h, nil }
func (h *host) Event(sandbox.Event)                   {}
func (h *host) Close() error                          { return nil }

// runner returns a function that runs a module with one argument, and returns what it has printed.
func runner(t *testing.T, module []byte) func(argument string) string {
	pool := sandbox.NewPool(sandbox.Config{Start: worker.InProcess, Device: "cpu"})
	t.Cleanup(func() { _ = pool.Run(t.Context()) }) // The context has ended by then, so this closes the pool.
	return func(argument string) string {
		h := &host{module: module}
		res, err := pool.Execute(t.Context(), "tenant", sandbox.Spec{
			Module: sandbox.Input{Blob: "module", Size: int64(len(module))}, Args: []string{argument},
			Seed: make([]byte, 32), FLOPS: 1e12, Bandwidth: 1e11, Kernels: kernel.RequestedVersion(module),
		}, h)
		if err != nil || res.End != sandbox.Exited {
			t.Fatalf("%s: %+v, %v", argument, res, err)
		}
		return h.String()
	}
}

// positionOf returns the position of the line that ends with a comment.
func positionOf(t *testing.T, path, comment string) string {
	source, err := os.ReadFile(path)
	before, _, found := strings.Cut(string(source), "// "+comment+"\n")
	if err != nil || !found {
		t.Fatalf("%s has no comment %s: %v", path, comment, err)
	}
	return fmt.Sprintf("%s:%d", filepath.Base(path), strings.Count(before, "\n")+1)
}

// Slow: It runs the compilers of C and Rust.
func TestKernelsRunAndNameTheirFaults(t *testing.T) {
	for _, main := range []string{"testdata/c/main.c", "testdata/rust/main.rs"} {
		t.Run(filepath.Base(main), func(t *testing.T) {
			module, err := load(t, filepath.Dir(main))
			if err != nil {
				t.Fatal(err)
			}
			run := runner(t, module)
			if got := run("math"); got != "64 rows are right; cells 70 75 10 -10\n" {
				t.Errorf("the kernels give %q", got)
			}
			for name, want := range map[string]string{
				"loop": "3135 4246\n", "long-loop": "needs 8 bytes at 24", "narrow-loop": "append_digit: item 1",
				"empty-loop": "an advancing input has 0 bytes",
			} {
				if got := run(name); !strings.Contains(got, want) {
					t.Errorf("%s: got %q, want %q", name, got, want)
				}
			}
			for name, comment := range map[string]string{
				"gather": "INDEX", "endless": "ENDLESS", "asserts": "PANIC", "stale": "VARIABLE",
			} {
				got, position := run(name), positionOf(t, main, comment)
				t.Log(got)
				if !regexp.MustCompile(`item 5\b`).MatchString(got) || !regexp.MustCompile(position+`\b`).MatchString(got) {
					t.Errorf("%s: %q does not name item 5 and %s", name, got, position)
				}
			}
		})
	}
}

// Slow: It runs the compiler of C.
func TestKernelsCanCallTheWholeMathLibrary(t *testing.T) {
	module, err := load(t, "testdata/math")
	if err != nil {
		t.Fatal(err)
	}
	if got := runner(t, module)(""); got != "done\n" {
		t.Error(got)
	}
}

const cStart = "#include <stdio.h>\n#include \"idlemesh.h\"\nint main(void) { return 0; }\n"

func writeSource(t *testing.T, name, source string) (dir string) {
	dir = t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// Slow: It runs the compilers of C and Rust.
func TestRefusalsNameTheLineAndTheNextStep(t *testing.T) {
	inC := func(before, body string) string {
		return writeSource(t, "main.c", cStart+before+"\nMESH_KERNEL(k, uint32_t i, int *row) {\n"+body+"\n}\n")
	}
	inRust := func(body string) string {
		source := "fn main() {}\nidlemesh::kernel! { fn k(i: u32, row: &mut u32) {\n" + body + "\n} }\n"
		return writeSource(t, "main.rs", source)
	}
	const fibonacci = "int f(int n) { return n < 2 ? n : f(n - 1) + f(n - 2); }"
	for want, dir := range map[string]string{
		`main.c:6: kernel k: it calls printf, which prints`:   inC("", `printf("%d", i);`),
		`main.c:6: kernel k: it calls malloc`:                 inC("", `*row = (int)malloc(i);`),
		`main.c:6: kernel k: it reads a global variable`:      inC("int limit = 3;", "*row = limit;"),
		`main.c:4: kernel k: it calls f, which is recursive`:  inC(fibonacci, "*row = f(i);"),
		`main.c:6: kernel k: it uses a pointer to a function`: inC("", "((void (*)(void))i)();"),
		`main.c:5: kernel k: it needs 12000 bytes of stack`:   inC("", "volatile int a[3000]; a[i] = 1; *row = a[0];"),
		`it must take a 32-bit item`:                          writeSource(t, "main.c", cStart+"MESH_KERNEL(k, float x) {}"),
		`main.rs:3: kernel k: it calls std::.*, which prints`: inRust(`*row = 1; println!("{}", i);`),
		`main.rs:3: kernel k: it calls .*alloc`:               inRust(`*row = vec![i; i as usize].leak().as_ptr() as u32;`),
	} {
		_, err := load(t, dir)
		refusal, ok := errors.AsType[*term.Refusal](err)
		if !ok || refusal.Next == "" || !regexp.MustCompile(want).MatchString(refusal.Text) {
			t.Errorf("got %#v, want %q and a next step", err, want)
		}
	}
}

// Slow: It runs the compiler of C.
func TestArgumentsWithoutMeshInputNameIt(t *testing.T) {
	passing := func(argument string) string {
		return writeSource(t, "main.c", `#include <stdio.h>
#include "idlemesh.h"
MESH_KERNEL(k, uint32_t i, int *row, const int *x) { *row = x[i]; }
int main(void) {
  int array[1] = {0};
  mesh_buffer buffer = mesh_alloc(sizeof array);
  mesh_items items = {.count = 1, .rows = mesh_alloc(4), .row_size = 4};
  char why[512];
  if (mesh_map(k, &items, `+argument+`)) puts(mesh_error(why, sizeof why));
}
`)
	}
	const want = "mesh_input(buffer, size)"
	module, err := load(t, passing("buffer"))
	if err != nil {
		t.Fatal(err)
	}
	if got := runner(t, module)(""); !strings.Contains(got, want) {
		t.Errorf("a buffer gets %q", got)
	}
	compile := exec.Command("clang-22", "--target=wasm32-wasi", "-I../../../../sandbox/guest/c", "-fsyntax-only",
		filepath.Join(passing("array"), "main.c"))
	if said, err := compile.CombinedOutput(); err == nil || !strings.Contains(string(said), want) {
		t.Errorf("an array gets %v: %s", err, said)
	}
}

// Slow: It runs the compiler of C.
func TestModulesFromOtherBuilds(t *testing.T) {
	proctest.Need(t, "clang-22")
	build := func(flags ...string) string {
		out := filepath.Join(t.TempDir(), "module.wasm")
		flags = append(flags, "--target=wasm32-wasi", "-I../../../../sandbox/guest/c", "-o", out, "testdata/c/main.c")
		if said, err := exec.Command("clang-22", flags...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, said)
		}
		return out
	}
	// This module is not optimised, has no lines, and has too many constants.
	const ballast = "const char ballast[400000] = {1};\n"
	padding := filepath.Join(writeSource(t, "ballast.c", ballast), "ballast.c")
	module, err := load(t, build("-Wall", "-Wextra", "-Werror", "-Wno-deprecated", "-Wl,--export=ballast", padding))
	if err != nil {
		t.Fatal(err)
	}
	if got := runner(t, module)("math"); !strings.HasPrefix(got, "64 rows are right") {
		t.Errorf("the kernels give %q", got)
	}
	if _, err := load(t, build("-Wl,--strip-all")); err == nil || !strings.Contains(err.Error(), "lost its names") {
		t.Errorf("a stripped module gets %v", err)
	}
}

//go:build slow && !wasip1

package guest_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/sandboxtest"
	"idlemesh/sandbox/worker"
)

// A recorder is a backend that keeps the commands that passed validation, and does not run them.
type recorder struct {
	device.Backend
	cmds []kernel.Command
}

func (r *recorder) Alloc(uint64) (kernel.Buffer, error) { return r.Backend.Alloc(4) }

func (r *recorder) Launch(_ <-chan struct{}, cmds []kernel.Command) error {
	r.cmds = append(r.cmds, cmds...)
	return nil
}

// record returns the commands and the standard output of a module.
func record(t *testing.T, wasm []byte) ([]kernel.Command, string) {
	t.Helper()
	r := &recorder{Backend: cpu.New(2 << 30)}
	res, h := runIn(t, onBackend(r), wasm, "", 1<<30)
	if res.End != sandbox.Exited || res.Exit != 0 {
		t.Fatalf("%+v, stderr %q", res, h.text("stderr"))
	}
	return r.cmds, h.text("stdout")
}

// Slow: It runs the compiler of each language.
func TestBuildersAgreeInAllLanguages(t *testing.T) {
	want, wantErrors := record(t, sandboxtest.Build(t, "./testdata/builders/go"))
	if len(want) < len(kernel.Specs) || strings.Count(wantErrors, "\n") != 2 ||
		!strings.HasSuffix(wantErrors, "(A is X; type 1 is BF16; type 0 is F32)\n") {
		t.Fatalf("Go submitted %d commands, with these errors:\n%s", len(want), wantErrors)
	}
	for _, name := range []string{"c", "rust"} {
		t.Run(name, func(t *testing.T) {
			got, gotErrors := record(t, compilers[name].compile(t, "sandbox/guest/testdata/builders/"+name))
			if !strings.EqualFold(gotErrors, wantErrors) {
				t.Errorf("got these errors:\n%swant:\n%s", gotErrors, wantErrors)
			}
			if len(got) != len(want) {
				t.Fatalf("got %d commands, want %d", len(got), len(want))
			}
			for i := range got {
				if got[i] != want[i] {
					t.Fatalf("command %d is %+v, want %+v", i, got[i], want[i])
				}
			}
		})
	}
}

// buildSubmitting builds a module that submits one command, which is given as source code.
func buildSubmitting(t *testing.T, language, command string) ([]byte, error) {
	program := map[string]string{
		"go": `package main
			import ("idlemesh/gpu/kernel"; "idlemesh/gpu/kernel/op"; "idlemesh/sandbox/guest")
			func main() { op.SubmitAll(guest.Device{}, kernel.Command(%s)) }`,
		"c": `#include "idlemesh.h"
			#pragma clang diagnostic ignored "-Weverything"
			int main(void) { mesh_command c = %s; mesh_must(mesh_submit_all(&c, 1), "submit"); }`,
		"rust": `use idlemesh::*;
			fn main() { submit_all(&[%s.command()]).unwrap(); }`,
	}[language]
	return buildSource(t, language, fmt.Sprintf(program, command))
}

func buildSource(t *testing.T, language, source string) ([]byte, error) {
	c := compilers[language]
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, c.main), []byte(source), 0o644); err != nil {
		t.Fatal(err)
	}
	return c.tryCompile(t, dir)
}

// Slow: It runs the compiler of each language.
func TestFunctionOfAnotherKindDoesNotCompile(t *testing.T) {
	for _, c := range []struct{ language, command, want string }{
		{"go", "op.Unary{Func: kernel.ReLU}.Command()", "as op.UnaryFunc value"},
		{"go", "op.Binary{Func: op.ReduceMax}.Command()", "as op.BinaryFunc value"},
		{"c", "mesh_op_unary(.func = MESH_FLAG_RELU)", "requires explicit braces"},
		{"c", "mesh_op_binary(.func = MESH_REDUCE_MAX)", "requires explicit braces"},
		{"rust", "op::Unary { func: FLAG_RELU, ..Default::default() }", "mismatched types"},
	} {
		if _, err := buildSubmitting(t, c.language, c.command); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.command, err, c.want)
		}
	}
}

// Slow: It runs the compilers of C and Rust.
func TestBufferHoldsARangeOfAnInput(t *testing.T) {
	for language, source := range map[string]string{
		"c": `#include "idlemesh.h"
			int main(void) {
				char text[5] = {0};
				mesh_must(!mesh_from_input("missing", 0, 0), "missing");
				mesh_must(mesh_read(mesh_from_input("table", 8, 4), 0, text, 4) == 0, "read");
				puts(text);
			}`,
		"rust": `use idlemesh::Buffer;
			fn main() {
				assert!(Buffer::from_input("missing", 0, 0).is_err());
				let text = Buffer::from_input("table", 8, 4).unwrap().read::<u8>(0, 4).unwrap();
				println!("{}", String::from_utf8_lossy(&text));
			}`,
	} {
		wasm, err := buildSource(t, language, source)
		if err != nil {
			t.Fatal(err)
		}
		res, h := runIn(t, onBackend(cpu.New(1<<30)), wasm, "a headerdatarest", 64<<20)
		if got := h.text("stdout"); got != "data\n" {
			t.Errorf("%s printed %q: %+v, stderr %q", language, got, res, h.text("stderr"))
		}
	}
}

// onBackend returns the configuration of a pool that runs modules in this process, on the given backend.
func onBackend(b device.Backend) sandbox.Config {
	start := func(ctx context.Context) (*sandbox.Process, error) {
		return worker.InProcessWith(ctx, func(string, uint64) (*device.Device, error) { return device.New(b, 0), nil })
	}
	return sandbox.Config{Start: start, Spares: -1}
}

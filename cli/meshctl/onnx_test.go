package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
	"idlemesh/ledger/record"
)

func TestONNXScripts(t *testing.T) {
	t.Parallel()
	cache, err := exec.Command("go", "env", "GOCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}
	testscript.Run(t, testscript.Params{
		Dir: "testdata/onnx",
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"status": status, "npy": printNPY, "quoted": compareQuote,
		},
		Setup: func(e *testscript.Env) error {
			e.Setenv("IDLEMESH_HOME", filepath.Join(e.WorkDir, "home"))
			e.Setenv("HOME", filepath.Join(e.WorkDir, "user"))
			e.Setenv("GOCACHE", strings.TrimSpace(string(cache)))
			e.Setenv("GOFLAGS", os.Getenv("GOFLAGS"))
			e.Setenv("GOPROXY", "off")
			return writeONNXFiles(e.WorkDir)
		},
	})
}

// writeONNXFiles writes a model that adds up the rows of x, adds shift and copies the sum to many columns. It also
// writes broken variants of that model, and inputs.
func writeONNXFiles(dir string) (err error) {
	const columns = 8192 // The weights are large enough to bypass the module's memory.
	g := onnxtest.Graph{
		Inputs: []onnx.Info{
			{Name: "x", Type: onnx.Float32, Shape: []int{-1, 2}}, {Name: "a/shift", Type: onnx.Float32},
		},
		Outputs: onnxtest.Values(onnx.Float32, "out/y"),
		Weights: []onnx.Tensor{onnx.FromFloat32("w", []int{2, columns}, slices.Repeat([]float32{1}, 2*columns))},
		Code:    "p = MatMul x w; s = Slice p [0] [2] [1]; out/y = Add s a/shift", External: "data/weights.bin",
	}
	files := map[string][]byte{"m.onnx": g.Model(), "data/weights.bin": g.ExternalData(), "cut.onnx": g.Model()[:99],
		".private": g.ExternalData()}
	for name, location := range map[string]string{"lost": "lost.bin", "hidden": ".private", "data/linked": "link.bin"} {
		variant := g
		variant.External = location
		files[name+".onnx"] = variant.Model()
	}
	g.Code, g.External = "a = Foo x; out/y = Bar a", ""
	files["foreign.onnx"] = g.Model()
	g.Code = "e = Exp x; n = NonZero e; out/y = Cast n to=1"
	files["dynamic.onnx"] = g.Model()
	for name, t := range map[string]onnx.Tensor{
		"x.npy":      onnx.FromFloat32("", []int{2, 2}, []float32{1, 2, 3, 4}),
		"ten.npy":    onnx.FromFloat32("", nil, []float32{10}),
		"three.npy":  onnx.FromFloat32("", []int{3}, []float32{1, 2, 3}),
		"ints/a.npy": onnx.FromInt64("", nil, []int64{1}),
		"ints/b.npy": onnx.FromInt64("", nil, []int64{2}),
		"xs/a.npy":   onnx.FromFloat32("", []int{1, 2}, []float32{1, 1}),
		"xs/b.npy":   onnx.FromFloat32("", []int{1, 2}, []float32{2, 2}),
		"xs/c.npy":   onnx.FromFloat32("", []int{2, 2}, []float32{3, 3, 4, 4}),
	} {
		var b bytes.Buffer
		err = errors.Join(err, onnx.WriteNPY(&b, t))
		files[name] = b.Bytes()
	}
	for name, data := range files {
		path := filepath.Join(dir, name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, data, 0o600))
	}
	return err
}

// printNPY prints the shape and the elements of a .npy file.
func printNPY(ts *testscript.TestScript, _ bool, args []string) {
	file := ts.ReadFile(args[0])
	t, err := onnx.ReadNPY(io.NewSectionReader(strings.NewReader(file), 0, int64(len(file))))
	ts.Check(err)
	elements, err := t.Float32s()
	ts.Check(err)
	fmt.Fprintln(ts.Stdout(), t.Shape, elements)
}

// compareQuote compares the JSON of a dry run with that of the job's result.
func compareQuote(ts *testscript.TestScript, _ bool, args []string) {
	var quote struct {
		Work struct{ Total, Kernels, Fuel int64 }
	}
	var bill struct{ Tasks []struct{ Work, Fuel int64 } }
	ts.Check(json.Unmarshal([]byte(ts.ReadFile(args[0])), &quote))
	ts.Check(json.Unmarshal([]byte(ts.ReadFile(args[1])), &bill))
	var work, kernels, fuel int64
	for _, task := range bill.Tasks {
		work, fuel = work+task.Work, fuel+task.Fuel
		kernels += task.Work - int64(record.DefaultParams().GuestWork(uint64(task.Fuel)))
	}
	if kernels == 0 || kernels != quote.Work.Kernels || fuel != quote.Work.Fuel || work != quote.Work.Total {
		ts.Fatalf("the dry run gave %+v, and the bill %+v", quote.Work, bill.Tasks)
	}
}

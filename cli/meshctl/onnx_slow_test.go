//go:build slow

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"idlemesh/cli/internal/proctest"
	"idlemesh/gpu/model/onnx"
	"idlemesh/ledger/record"
)

// Slow: The script builds and compiles the ONNX runner.
func TestONNXScripts(t *testing.T) {
	proctest.Scripts{
		Dir:      "testdata/onnx",
		Commands: proctest.Commands{"npy": printNPY, "quoted": compareQuote},
		Setup: func(e *testscript.Env) error {
			return writeONNXFiles(e.WorkDir)
		},
	}.Run(t)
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

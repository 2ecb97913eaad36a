//go:build slow

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"idlemesh/gpu/model/onnx"
	"idlemesh/ledger/record"
)

// Slow: The script builds and compiles the ONNX runner.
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

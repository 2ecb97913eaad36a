//go:build slow

package array_test

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"idlemesh/gpu/array"
)

var (
	seed     = flag.Int("seed", 1, "seed of the random programs")
	programs = flag.Int("programs", 400, "number of random programs")
)

// A step is the name of an operation and its arguments. A list with one number stands for the result of that step.
type step []any

// Slow: it needs Python with NumPy.
func TestRandomProgramsFollowNumPy(t *testing.T) {
	dir := t.TempDir()
	python(t, "differential.py", "draw", dir, fmt.Sprint(*seed), fmt.Sprint(*programs))
	var all [][]step
	if err := json.Unmarshal(readFile(t, filepath.Join(dir, "programs.json")), &all); err != nil {
		t.Fatal(err)
	}
	wideTypes := map[array.DType]array.DType{array.Float32: array.Float64, array.Complex64: array.Complex128}
	for p, steps := range all {
		name := func(i int) string { return filepath.Join(dir, fmt.Sprint(p, "-", i)) }
		for i, result := range interpret(steps) {
			if err := result.Save(name(i) + ".npy"); err != nil {
				if strings.Contains(err.Error(), "runtime error") {
					t.Errorf("program %d, step %d: %v", p, i, err)
				}
				writeFile(t, name(i)+".error", []byte(err.Error()))
			} else if wide, isNarrow := wideTypes[result.DType()]; isNarrow {
				_ = result.AsType(wide).Save(name(i) + ".wide.npy") // If this is refused, so is each step that needs it.
			}
		}

		// The first run has kept every result. This one drops most, so that they are fused or overwritten.
		results := interpret(steps)
		for i := range len(results) - 1 {
			if (p+i)%5 != 0 {
				results[i] = nil
			}
		}
		forceCollection()
		for i, result := range results {
			fused := name(i) + ".fused"
			if result.Err() != nil {
				continue
			}
			if err := result.Save(fused); err != nil {
				t.Fatalf("program %d, step %d: %v", p, i, err)
			}
			if !bytes.Equal(readFile(t, fused), readFile(t, name(i)+".npy")) {
				t.Errorf("program %d, step %d %v: fusion changes the result", p, i, steps[i])
			}
		}
	}
	t.Log(python(t, "differential.py", "check", dir))
}

// throughSlice passes a file of int64 or float64 through a Go slice.
func throughSlice(path string) *array.Array {
	a := must(array.Load(path))
	if a.DType() == array.Float64 {
		return array.FromSlice(must(a.Float64s())).Reshape(a.Shape()...)
	}
	return array.FromSlice(must(a.Int64s())).Reshape(a.Shape()...)
}

// interpret returns the result of each step.
func interpret(steps []step) (results []*array.Array) {
	functions := map[string]any{
		"Load": array.Load, "FromSlice": throughSlice, "Where": array.Where, "Concat": array.Concat, "Stack": array.Stack,
		"Arange": array.Arange, "Linspace": array.Linspace, "Ones": array.Ones, "Full": array.Full,
	}
	for _, s := range steps {
		name := s[0].(string)
		f := reflect.ValueOf(functions[name])
		if method, ok := reflect.TypeFor[*array.Array]().MethodByName(name); ok {
			f = method.Func
		}
		var args []reflect.Value
		for i, arg := range s[1:] {
			if list, ok := arg.([]any); ok {
				arg = results[int(list[0].(float64))]
			} else if x, ok := arg.(float64); ok && x == math.Trunc(x) {
				arg = int(x)
			}
			value := reflect.ValueOf(arg)
			if !f.Type().IsVariadic() {
				value = value.Convert(f.Type().In(i))
			}
			args = append(args, value)
		}
		results = append(results, f.Call(args)[0].Interface().(*array.Array))
	}
	return results
}

func python(t testing.TB, script string, args ...string) string {
	t.Helper()
	out, err := exec.Command("python3", append([]string{"-B", "testdata/" + script}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

func readFile(t testing.TB, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

package gokernel_test

import (
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"idlemesh/cli/internal/toolchain/gokernel"
	"idlemesh/cli/internal/toolchain/gokernel/testdata/cases"
	"idlemesh/gpu/device"
	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/kernel"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// translate returns the kernels of a package or a file, by the names of their functions.
func translate(t testing.TB, pattern string) (map[string][]byte, error) {
	t.Helper()
	list := exec.Command("go", append(gokernel.ListArguments(), pattern)...)
	list.Env = append(list.Environ(), "GOOS=wasip1", "GOARCH=wasm", "GOFLAGS=-trimpath -buildvcs=false")
	list.Stderr = t.Output()
	kernels, err := gokernel.Translate(must(list.Output()), nil, nil)
	byName := map[string][]byte{}
	for _, k := range kernels {
		byName[shortName(k.Name)] = k.Code
	}
	return byName, err
}

func shortName(symbol string) string { return symbol[strings.LastIndexByte(symbol, '.')+1:] }

// edgeValues are at the limits of every integer type, and special as floats of both widths.
func edgeValues() []uint64 {
	values := []uint64{0, 1, 2, 3, 5, 7, 8, 31, 32, 33, 63, 64, 65, 299, 300, 0x9e3779b97f4a7c15, 0x3ff4_0000_4020_0000}
	for _, width := range []int{7, 8, 15, 16, 31, 32, 63} {
		values = append(values, 1<<width-1, 1<<width, -(1 << width))
	}
	for _, x := range []float64{-1, 0.5, 2.5, -3.5, 1e300, 1e-40, math.Inf(1), math.Inf(-1), math.NaN()} {
		values = append(values, math.Float64bits(x), uint64(math.Float32bits(float32(x))))
	}
	return append(values, math.MaxUint64, math.MaxUint64-6)
}

// callNatively returns the words of a function's result, or the text of its panic.
func callNatively(f any, a, b uint64) (words []uint64, panicked string) {
	defer func() {
		if r := recover(); r != nil {
			panicked = fmt.Sprint(r)
		}
	}()
	result := reflect.ValueOf(f).Call([]reflect.Value{reflect.ValueOf(a), reflect.ValueOf(b)})[0]
	return toWords(must(binary.Append(nil, binary.LittleEndian, result.Interface()))), ""
}

func toWords(data []byte) []uint64 {
	words := make([]uint64, len(data)/8)
	must(binary.Decode(data, binary.LittleEndian, words))
	return words
}

// number returns the arguments that give all items the same number.
func number(bits uint64) []kernel.Argument {
	return []kernel.Argument{{Type: custom.I32}, {Type: custom.I64, Value: bits}}
}

func isClose(a, b uint64) bool {
	x, y := math.Float64frombits(a), math.Float64frombits(b)
	return a == b || math.IsNaN(x) && math.IsNaN(y) || math.Abs(x-y) <= 1e-12*math.Abs(y)
}

func TestKernelsHaveTheResultsAndPanicsOfGo(t *testing.T) {
	kernels, err := translate(t, "./testdata/cases")
	if err != nil {
		t.Fatal(err)
	}
	if len(kernels) != len(cases.All)+len(cases.Approximate) {
		t.Errorf("the lists of package cases lack some of its %d kernels", len(kernels))
	}
	for i, f := range slices.Concat(cases.All, cases.Approximate) {
		name := shortName(runtime.FuncForPC(reflect.ValueOf(f).Pointer()).Name())
		agree := func(a, b uint64) bool { return a == b || i >= len(cases.All) && isClose(a, b) }
		t.Run(name, func(t *testing.T) { compare(t, f, must(custom.Open(kernels[name])), agree) })
	}
}

func compare(t *testing.T, f any, k *custom.Kernel, agree func(a, b uint64) bool) {
	device := openDevice(t, "cpu")
	row := make([]byte, reflect.TypeOf(f).Out(0).Size())
	call := kernel.Map{Items: 1, RowSize: uint32(len(row)), Fuel: 1 << 24}
	call.Rows.Buffer = must(device.Alloc(uint64(len(row))))
	for _, a := range edgeValues() {
		for _, b := range edgeValues() {
			want, panicked := callNatively(f, a, b)
			call.Arguments = append(number(a), number(b)...)
			err := k.Run(device, &call)
			if err != nil || panicked != "" {
				if err == nil || !hasSameReason(err.Error(), panicked) {
					t.Fatalf("for %#x and %#x, the error is %v, and Go's panic is %q", a, b, err, panicked)
				}
				continue
			}
			must(0, device.Read(call.Rows.Buffer, 0, row))
			for i, have := range toWords(row) {
				if !agree(have, want[i]) {
					t.Fatalf("for %#x and %#x, word %d is %#x, want %#x", a, b, i, have, want[i])
				}
			}
		}
	}
}

func hasSameReason(fault, panicked string) bool {
	reasons := []string{
		"index out of range", "slice bounds out of range", "integer divide by zero", "negative shift amount",
		"nil pointer dereference", "seven",
	}
	return slices.ContainsFunc(reasons, func(reason string) bool {
		return strings.Contains(fault, reason) && strings.Contains(panicked, reason) && strings.Contains(fault, ".go:")
	})
}

func TestModuleMayReadTheTablesOfItsKernels(t *testing.T) {
	if _, err := translate(t, "./testdata/shared"); err != nil {
		t.Error(err)
	}
}

func TestRefusalsNameTheLineAndTheCause(t *testing.T) {
	for _, name := range []string{"refused", "exposed", "spaced"} {
		_, err := translate(t, "./testdata/"+name)
		errors := strings.Split(fmt.Sprint(err), "\n")
		source := must(os.ReadFile(filepath.Join("testdata", name, name+".go")))
		for i, line := range strings.Split(string(source), "\n") {
			_, want, isMarked := strings.Cut(line, "// refused: ")
			if line == "// idlemesh:kernel" {
				want, isMarked = "it has a space", true
			}
			position := fmt.Sprintf("%s.go:%d: ", name, i+1)
			found := slices.IndexFunc(errors, func(e string) bool {
				return strings.HasPrefix(e, position) && strings.Contains(e, want)
			})
			if isMarked && found < 0 {
				t.Errorf("no error at %ssays %q", position, want)
			} else if isMarked {
				errors = slices.Delete(errors, found, found+1)
			}
		}
		for _, unexpected := range errors {
			t.Error(unexpected)
		}
	}
}

func openDevice(t testing.TB, name string) *device.Session {
	device, err := device.Open(name, 1<<28)
	if err != nil {
		t.Fatal(err)
	}
	session := device.Session(0, kernel.Reference{FLOPS: 1e12, Bandwidth: 1e12})
	t.Cleanup(func() {
		session.Close()
		device.Close()
	})
	return session
}

//go:build slow && linux

package gokernel_test

import (
	"bytes"
	"encoding/binary"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"text/tabwriter"
	"time"

	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/kernel"
)

var (
	routesFlag = flag.String("routes", "gcc,cpu,opencl-c,opencl,numpy", "the implementations that BenchmarkTwins runs")
	twinsFlag  = flag.String("twins", "", "a regular expression for the kernels that BenchmarkTwins runs")
)

// A twin is a call of a kernel in testdata/twins.
type twin struct {
	name                 string
	items, size, rowSize int
	input                []byte
	length               int // of the input, in elements
}

// twins returns calls that take gcc over a second, with their items divided by the square of shrink.
func twins(shrink int) []twin {
	random, area := rand.New(rand.NewPCG(1, 2)), shrink*shrink
	side, pairs, particles := 2048/shrink, 1<<15/area, 1<<14/area
	letters := make([]byte, pairs*2*192)
	for i := range letters {
		letters[i] = "ACGT"[random.IntN(4)]
	}
	var positions []byte
	for range 3 * particles {
		positions = binary.LittleEndian.AppendUint64(positions, math.Float64bits(28*random.Float64()))
	}
	return []twin{
		{"mandelbrot", side * side, side, 4, letters[:4], 4},
		{"smith", pairs, 192, 4, letters, len(letters)},
		{"search", 1 << 14 / area, 256, 8, letters[:48], 12},
		{"ode", 1 << 14 / area, 2500, 12, letters[:4], 4},
		{"lennardJones", particles, particles, 24, positions, particles},
	}
}

// A route runs a twin, and returns its rows and the CPU seconds that they took, without compiling.
type route func(twin) (rows []byte, seconds float64)

func newRoute(t testing.TB, name string) route {
	switch name {
	case "cpu":
		return deviceRoute(t, name)
	case "opencl":
		return deviceRoute(t, "opencl:0")
	case "numpy":
		return programRoute(t, "python3", "testdata/twins/twins.py")
	}
	host := filepath.Join(t.TempDir(), "host")
	gcc := exec.Command("gcc", "-O2", "-ffp-contract=off", "-o", host, "testdata/twins/host/main.c", "-l:libOpenCL.so.1")
	gcc.Stderr = t.Output()
	must(gcc.Output())
	return programRoute(t, host, map[string]string{"gcc": "c", "opencl-c": "opencl"}[name], "testdata/twins/twins.cl")
}

func programRoute(t testing.TB, program string, args ...string) route {
	in, out := filepath.Join(t.TempDir(), "in"), filepath.Join(t.TempDir(), "out")
	return func(w twin) ([]byte, float64) {
		must(0, os.WriteFile(in, w.input, 0o600))
		call := []string{w.name, fmt.Sprint(w.items), fmt.Sprint(w.size), fmt.Sprint(w.rowSize), in, out}
		cmd := exec.Command(program, slices.Concat(args, call)...)
		cmd.Stderr = t.Output()
		seconds := must(strconv.ParseFloat(strings.TrimSpace(string(must(cmd.Output()))), 64))
		return must(os.ReadFile(out)), seconds
	}
}

// deviceRoute runs the kernels in Go as a module's first call of Map does, including the search for a limit of fuel.
func deviceRoute(t testing.TB, name string) route {
	kernels, device := must(translate(t, "./testdata/twins")), openDevice(t, name)
	return func(w twin) ([]byte, float64) {
		rows, k := make([]byte, w.items*w.rowSize), must(custom.Open(kernels[w.name]))
		in, out := must(device.Alloc(uint64(len(w.input)))), must(device.Alloc(uint64(len(rows))))
		defer device.Free(in)
		defer device.Free(out)
		must(0, device.Write(in, 0, w.input))
		run := func(items int) {
			call := kernel.Map{Items: uint32(items), Rows: kernel.Operand{Buffer: out}, RowSize: uint32(w.rowSize)}
			call.Arguments = append([]kernel.Argument{
				{Type: custom.I32, Value: 1}, {Type: custom.I64}, // These give each item its position.
				{Type: custom.Input, Buffer: in, Size: uint64(len(w.input))}, {Type: custom.I64, Value: uint64(w.length)},
			}, number(uint64(w.size))...)
			must(0, k.Run(device, &call))
		}
		run(min(w.items, 64)) // This compiles the kernel.
		start := cpuTime()
		run(w.items)
		seconds := (cpuTime() - start).Seconds()
		must(0, device.Read(out, 0, rows))
		return rows, seconds
	}
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	must(0, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// race runs a twin on each route in turn, and returns the seconds. All must give the same bytes.
func race(t testing.TB, w twin, names []string, routes map[string]route) map[string]float64 {
	var first []byte
	seconds := map[string]float64{}
	for _, name := range names {
		if routes[name] == nil {
			routes[name] = newRoute(t, name)
		}
		var rows []byte
		rows, seconds[name] = routes[name](w)
		if first == nil {
			first = rows
		} else if !bytes.Equal(rows, first) {
			t.Errorf("%s: the rows of %s differ from those of %s", w.name, name, names[0])
		}
	}
	return seconds
}

// Slow: It needs gcc and NumPy.
func TestTwinsAgree(t *testing.T) {
	routes := map[string]route{}
	for _, w := range twins(8) {
		race(t, w, []string{"gcc", "cpu", "numpy"}, routes)
	}
}

// BenchmarkTwins prints the least CPU seconds of each kernel and route in b.N alternating rounds, and their ratios.
func BenchmarkTwins(b *testing.B) {
	names, routes := strings.Split(*routesFlag, ","), map[string]route{}
	chosen := slices.DeleteFunc(twins(1), func(w twin) bool { return !regexp.MustCompile(*twinsFlag).MatchString(w.name) })
	best := map[[2]string]float64{}
	for b.Loop() {
		for _, w := range chosen {
			for name, seconds := range race(b, w, names, routes) {
				if key := [2]string{w.name, name}; best[key] == 0 || seconds < best[key] {
					best[key] = seconds
				}
			}
		}
	}
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', tabwriter.AlignRight)
	defer table.Flush()
	printRow := func(title string, cell func(kernel string) float64) {
		product := 1.0
		fmt.Fprintf(table, "%s\t", title)
		for _, w := range chosen {
			fmt.Fprintf(table, "%.2f\t", cell(w.name))
			product *= cell(w.name)
		}
		fmt.Fprintf(table, "%.2f\t\n", math.Pow(product, 1/float64(len(chosen))))
	}
	fmt.Fprint(table, "\t")
	for _, w := range chosen {
		fmt.Fprintf(table, "%s\t", w.name)
	}
	fmt.Fprintln(table, "geometric mean\t")
	for _, name := range names {
		printRow(name, func(kernel string) float64 { return best[[2]string{kernel, name}] })
	}
	for _, pair := range [][2]string{{"cpu", "gcc"}, {"opencl", "opencl-c"}, {"cpu", "numpy"}} {
		if routes[pair[0]] != nil && routes[pair[1]] != nil {
			printRow(pair[0]+" / "+pair[1], func(kernel string) float64 {
				return best[[2]string{kernel, pair[0]}] / best[[2]string{kernel, pair[1]}]
			})
		}
	}
}

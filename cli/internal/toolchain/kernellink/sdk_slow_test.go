//go:build slow

package kernellink_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"idlemesh/gpu/array"
	"idlemesh/gpu/array/math32"
	"idlemesh/gpu/array/rng"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// A fileHost serves blobs, and keeps each output.
type fileHost map[string]*file

type file struct{ bytes.Buffer }

func (*file) Close() error { return nil }

func (h fileHost) Open(name string) (io.ReaderAt, error) {
	return bytes.NewReader(h[name].Bytes()), nil
}
func (h fileHost) Event(sandbox.Event) {}

func (h fileHost) Create(name string) (io.WriteCloser, error) {
	h[name] = new(file)
	return h[name], nil
}

// runWithFiles runs a module with files under /in.
func runWithFiles(t *testing.T, module []byte, files map[string][]byte) fileHost {
	pool := sandbox.NewPool(sandbox.Config{Start: worker.InProcess, Device: "cpu"})
	t.Cleanup(func() { _ = pool.Run(t.Context()) }) // The context has ended by then, so this closes the pool.
	h := fileHost{}
	add := func(name string, data []byte) sandbox.Input {
		h[name] = &file{*bytes.NewBuffer(data)}
		return sandbox.Input{Blob: name, Size: int64(len(data))}
	}
	spec := sandbox.Spec{
		Module: add("module", module), Inputs: map[string]sandbox.Input{},
		Seed: make([]byte, 32), FLOPS: 1e12, Bandwidth: 1e11, Kernels: kernel.RequestedVersion(module),
	}
	for name, data := range files {
		spec.Inputs[name] = add(name, data)
	}
	res, err := pool.Execute(t.Context(), "tenant", spec, h)
	if err != nil || res.End != sandbox.Exited || h["stdout"] == nil {
		t.Fatalf("%+v, %v", res, err)
	}
	return h
}

func npyFile(dtype, isFortran, shape string, elements []byte) []byte {
	header := fmt.Sprintf("{'descr': '%s', 'fortran_order': %s, 'shape': (%s), }\n", dtype, isFortran, shape)
	start := binary.LittleEndian.AppendUint16([]byte("\x93NUMPY\x01\x00"), uint16(len(header)))
	return append(append(start, header...), elements...)
}

// Slow: It runs the compilers of C and Rust.
func TestSDKsReadNumPyFilesAndHaveTheBitsOfGo(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	numbers := []float32{0, float32(math.Copysign(0, -1)), 1e-42, 1024, float32(math.Inf(1)), float32(math.Inf(-1))}
	for len(numbers) < 70_000 { // They fill more than one chunk of a transfer.
		numbers = append(numbers, math.Float32frombits(random.Uint32()), float32(40*random.NormFloat64()))
	}
	elements, _ := binary.Append(nil, binary.LittleEndian, numbers)
	one := npyFile("<f4", "False", "1,", elements[:4])
	files := map[string][]byte{
		"x": npyFile("<f4", "False", "350, 200", elements), "empty": npyFile("<f4", "False", "0, 3", nil),
		"scalar": npyFile("<f4", "False", "", elements[:4]),
	}
	terms, sums := termsAndSums(t, random)
	files["terms"] = npyFile("<f4", "False", fmt.Sprint(len(terms)/4, ","), terms)
	refusals := map[string][]byte{
		"is not a .npy file":         []byte("1,2,3\n4,5,6\n7,8,9\n"),
		"dtype '<f8'.*astype":        npyFile("<f8", "False", "1,", elements[:8]),
		"dtype '>f4'.*astype":        npyFile(">f4", "False", "1,", elements[:4]),
		"ascontiguousarray":          npyFile("<f4", "True", "2, 2", elements[:16]),
		"at most 8 axes":             npyFile("<f4", "False", strings.Repeat("1,", 9), elements[:4]),
		"fewer than 2.32":            npyFile("<f4", "False", "65536, 65536", nil),
		"needs a shape":              npyFile("<f4", "False", "-1,", nil),
		"does not have the 4 bytes":  one[:len(one)-1],
		"does not have the 8 bytes":  npyFile("<f4", "False", "2,", elements[:12]),
		"write it with numpy.save\n": npyFile("<f4", "False", "1,"+strings.Repeat(" ", 5000), elements[:4]),
	}
	messages := map[string]string{}
	for message, data := range refusals {
		name := fmt.Sprint("bad", len(messages))
		files[name], messages[name] = data, message
	}
	for i := range 400 { // No damage to a header may end the module.
		damaged := bytes.Clone(one)
		damaged[random.IntN(len(one))] = "\x00\xff09,()' -"[random.IntN(10)]
		files[fmt.Sprint("damaged", i)] = damaged[:len(one)-i%2*random.IntN(len(one))]
	}
	for _, language := range []string{"c", "rust"} {
		t.Run(language, func(t *testing.T) {
			module, err := load(t, "testdata/sdk/"+language)
			if err != nil {
				t.Fatal(err)
			}
			h := runWithFiles(t, module, files)
			for name, message := range messages {
				if !regexp.MustCompile("/in/" + name + " .*" + message).Match(h["stdout"].Bytes()) {
					t.Errorf("no message about %s says %q", name, message)
				}
			}
			if !bytes.HasSuffix(h["out/sums"].Bytes(), sums) {
				t.Error("the sums of floats differ from those of Go")
			}
			for _, how := range []string{"loaded-", "opened-"} {
				compareWithGo(t, h["out/"+how+"x"], numbers)
				compareWithGo(t, h["out/"+how+"scalar"], numbers[:1])
				compareWithGo(t, h["out/"+how+"empty"], nil)
			}
		})
	}
}

// termsAndSums returns the bytes of floats that are dealt out to the programs' cells in turn, and those of their sums.
// The terms of a cell have neighbouring exponents, so they cancel, carry, overflow and give ties.
func termsAndSums(t *testing.T, random *rand.Rand) (terms, sums []byte) {
	const cells, termsInCell, exponentShift = 10_000, 4, 23
	special := []float64{math.Inf(1), math.Inf(-1), math.NaN(), math.Copysign(0, -1)}
	exact := array.NewFloatSums[float32](cells)
	values := make([]float32, cells*termsInCell)
	for i := range values {
		cell := i % cells
		exponent := min(max(cell%300-random.IntN(30), 0), 254)
		signAndFraction := random.Uint32() &^ (0xff << exponentShift) &^ (1<<random.IntN(24) - 1)
		values[i] = math.Float32frombits(signAndFraction | uint32(exponent)<<exponentShift)
		switch n := random.IntN(40); {
		case n == 0:
			values[i] = float32(special[random.IntN(len(special))])
		case n < 10 && i >= cells:
			values[i] = -values[i-cells]
		}
		exact.Add(cell, values[i])
	}
	rounded, err := exact.Array().Float32s()
	if err != nil {
		t.Fatal(err)
	}
	terms, _ = binary.Append(nil, binary.LittleEndian, values)
	sums, _ = binary.Append(nil, binary.LittleEndian, rounded)
	return terms, sums
}

func compareWithGo(t *testing.T, output *file, numbers []float32) {
	t.Helper()
	if output == nil {
		t.Fatalf("the output for %d numbers is missing", len(numbers))
	}
	header, elements, _ := bytes.Cut(output.Bytes(), []byte("}"))
	_, elements, _ = bytes.Cut(elements, []byte("\n"))
	rows := make([][7]float32, len(numbers))
	_, err := binary.Decode(elements, binary.LittleEndian, rows)
	if err != nil || !bytes.HasSuffix(header, fmt.Appendf(nil, "(%d,7,)", len(numbers))) {
		t.Fatalf("the output begins with %q: %v", header, err)
	}
	for i, x := range numbers {
		random := rng.New(7, uint64(i))
		for j, want := range [...]float32{
			math32.Exp(x), math32.Log(x), math32.Sin(x), math32.Cos(x), random.Float32(), random.ExpFloat32(),
			random.NormFloat32(),
		} {
			if got := rows[i][j]; math.Float32bits(got) != math.Float32bits(want) && (got == got || want == want) {
				t.Fatalf("function %d of %g is %g, want %g", j, x, got, want)
			}
		}
	}
}

// Slow: It runs the compiler of C.
func TestRecordedLoopsOfCEqualPlainOnes(t *testing.T) {
	module, err := load(t, "testdata/loops")
	if err != nil {
		t.Fatal(err)
	}
	out := runWithFiles(t, module, map[string][]byte{"seeds": []byte("0 100")})["stdout"].String()
	if !regexp.MustCompile(`^100 loops compared, of which [1-4]?[0-9] fail\n$`).MatchString(out) {
		t.Error(out)
	}
}

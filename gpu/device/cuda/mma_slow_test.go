//go:build linux && cgo && slow

package cuda_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
)

// A layout is a CuTe layout with its modes flattened, and the fastest first. It maps lane + 32·value to an index in a
// column-major matrix.
type layout struct{ shape, stride []int }

// fragments returns the elements of a matrix in the order of the lanes, and within a lane in that of its values.
func (l layout) fragments(matrix []int, encode func([]byte, int) []byte) (data []byte) {
	for lane := range 32 {
		for value := range len(matrix) / 32 {
			rest, index := lane+32*value, 0
			for i, size := range l.shape {
				rest, index = rest/size, index+rest%size*l.stride[i]
			}
			data = encode(data, matrix[index])
		}
	}
	return data
}

func appendInt8(b []byte, v int) []byte  { return append(b, byte(v)) }
func appendInt32(b []byte, v int) []byte { return binary.LittleEndian.AppendUint32(b, uint32(v)) }
func appendFloat(b []byte, v int) []byte { return appendInt32(b, int(math.Float32bits(float32(v)))) }

// appendHalf takes an integer that binary16 can represent.
func appendHalf(b []byte, v int) []byte {
	bits := math.Float32bits(float32(v) * 0x1p-112) // This changes the exponent's bias to that of binary16.
	return binary.LittleEndian.AppendUint16(b, uint16(bits>>16&0x8000|bits>>13&0x7fff))
}

// mmaKernel returns a kernel that stands in for fill. Its buffer holds the fragments of A, B and C, of the given sizes
// in bytes, and the first warp replaces those of C with the result.
func mmaKernel(opcode string, sizes ...int) string {
	var code strings.Builder
	var lists, stores []string
	start := 0
	for i, size := range sizes {
		var registers []string
		stores = nil
		fmt.Fprintf(&code, "mad.wide.u32 %%rd1, %%tid.x, %d, %%rd0;\n", size/32)
		for word := range size / 32 / 4 {
			register, address := fmt.Sprint("%r", 4*i+word), fmt.Sprintf("[%%rd1+%d]", start+4*word)
			fmt.Fprintf(&code, "ld.global.b32 %s, %s;\n", register, address)
			registers, stores = append(registers, register), append(stores, "st.global.b32 "+address+", "+register+";")
		}
		lists, start = append(lists, "{"+strings.Join(registers, ", ")+"}"), start+size
	}
	return fmt.Sprintf(`.visible .entry fill(.param .u64 dst)
{
	.reg .pred %%p<1>;
	.reg .b32 %%r<12>;
	.reg .b64 %%rd<2>;
	setp.ge.u32 %%p0, %%tid.x, 32;
	@%%p0 ret;
	ld.param.u64 %%rd0, [dst];
	%s
	mma.sync.aligned.%s %s, %s;
	%s
	ret;
}`, &code, opcode, lists[2], strings.Join(lists, ", "), strings.Join(stores, "\n"))
}

// The kernels and the interpreter could share a misreading of the PTX manual. The layouts here are those of MMA_Traits
// in include/cute/atom/mma_traits_sm75.hpp and mma_traits_sm80.hpp of NVIDIA's CUTLASS,
// where A is M × K, B is N × K and C is M × N.
//
// Slow: it compiles the interpreter.
func TestInterpreterMMAMatchesCuTe(t *testing.T) {
	const n = 8
	var (
		rows8x8     = layout{[]int{4, 8, 2}, []int{16, 1, 8}}
		rows8x16    = layout{[]int{4, 8, 4}, []int{32, 1, 8}}
		rows8x32    = layout{[]int{4, 8, 4, 2}, []int{32, 1, 8, 128}}
		rows16x16   = layout{[]int{4, 8, 4, 2}, []int{64, 1, 16, 8}}
		rows16x32   = layout{[]int{4, 8, 4, 2, 2}, []int{64, 1, 16, 8, 256}}
		rows16x8    = layout{[]int{4, 8, 2, 2}, []int{32, 1, 16, 8}}
		halves16x16 = layout{[]int{4, 8, 2, 2, 2}, []int{32, 1, 16, 8, 128}}
		halves8x16  = layout{[]int{4, 8, 2, 2}, []int{16, 1, 8, 64}}
	)
	cases := map[string]struct {
		m, k         int
		a, b, c      layout
		element, sum func([]byte, int) []byte
	}{
		"m8n8k16.row.col.s32.s8.s8.s32":    {8, 16, rows8x16, rows8x16, rows8x8, appendInt8, appendInt32},
		"m16n8k16.row.col.s32.s8.s8.s32":   {16, 16, rows16x16, rows8x16, rows16x8, appendInt8, appendInt32},
		"m16n8k32.row.col.s32.s8.s8.s32":   {16, 32, rows16x32, rows8x32, rows16x8, appendInt8, appendInt32},
		"m16n8k8.row.col.f32.f16.f16.f32":  {16, 8, rows16x8, rows8x8, rows16x8, appendHalf, appendFloat},
		"m16n8k16.row.col.f32.f16.f16.f32": {16, 16, halves16x16, halves8x16, rows16x8, appendHalf, appendFloat},
	}
	for name, ptx := range shippedModules(t) {
		for _, used := range regexp.MustCompile(`mma\.sync\.aligned\.(\S+)`).FindAllStringSubmatch(ptx, -1) {
			if _, ok := cases[used[1]]; !ok {
				t.Fatalf("kernel %s uses %s, which has no case", name, used[0])
			}
		}
	}
	in := newInterpreter(t)
	for opcode, tc := range cases {
		t.Run(opcode, func(t *testing.T) {
			r := rand.New(rand.NewPCG(1, 2))
			random := func(size int) (matrix []int) {
				for range size {
					matrix = append(matrix, r.IntN(256)-128)
				}
				return matrix
			}
			a, b, c := random(tc.m*tc.k), random(n*tc.k), random(tc.m*n)
			parts := [][]byte{tc.a.fragments(a, tc.element), tc.b.fragments(b, tc.element), tc.c.fragments(c, tc.sum)}
			for i := range c {
				for k := range tc.k {
					c[i] += a[i%tc.m+k*tc.m] * b[i/tc.m+k*n]
				}
			}
			gpu, data, want := in.open(t), bytes.Join(parts, nil), tc.c.fragments(c, tc.sum)
			gpu.SetModules(map[string]string{"fill": mmaKernel(opcode, len(parts[0]), len(parts[1]), len(parts[2]))})
			h, err := gpu.Alloc(uint64(len(data)))
			if err != nil {
				t.Fatal(err)
			}
			got := make([]byte, len(want))
			err = errors.Join(gpu.Write(h, 0, data), gpu.Launch(nil, []kernel.Command{fill(h, 1, 0)}),
				gpu.Read(h, uint64(len(data)-len(got)), got))
			if err != nil || !bytes.Equal(got, want) {
				t.Errorf("the fragments of the result are %x, want %x: %v", got, want, err)
			}
		})
	}
}

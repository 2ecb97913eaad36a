package conformance

import (
	"fmt"
	"math"

	"idlemesh/gpu/kernel"
)

// optimizers returns the test cases for the optimizer kernels. The optimizer state in C must match bit for bit.
func optimizers() []testCase {
	var all []testCase
	for _, s := range shapes {
		n := s[0] * s[1]
		w, g, state := numbers(211, n), numbers(212, n), numbers(213, 2*n)
		for i := range state[n:] {
			state[n+i] = math.Abs(state[n+i])
		}
		for _, decay := range []float64{0, 0.0625} {
			name := fmt.Sprint(s, decay)
			c := kernel.Command{
				Op: kernel.SGD, M: uint32(s[0]), N: uint32(s[1]),
				Params: [10]uint32{kernel.SGDRate: f32(0.125), kernel.SGDDecay: f32(decay)},
			}
			plain := testCase{name: name, c: c, in: [4][]uint32{words(w), words(g)}}
			c.Params[kernel.SGDMomentum] = f32(0.5)
			moving := testCase{
				name: name + " momentum", c: c, in: [4][]uint32{words(w), words(g), nil, words(state[:n])},
			}
			c = kernel.Command{Op: kernel.AdamW, M: uint32(s[0]), N: uint32(s[1])}
			c.Params = [10]uint32{
				kernel.AdamWRate: f32(0.125), kernel.AdamWBeta1: f32(0.5), kernel.AdamWBeta2: f32(0.75),
				kernel.AdamWEpsilon: f32(0.25), kernel.AdamWDecay: f32(decay), kernel.AdamWCorrection1: f32(0.75),
				kernel.AdamWCorrection2: f32(0.5),
			}
			adam := testCase{name: name, c: c, in: [4][]uint32{words(w), words(g), nil, words(state)}}
			adam.bits[3] = make([]uint32, 2*n)
			for i, x := range w {
				v := g[i]
				if decay != 0 {
					v = fma32(decay, x, v)
				}
				plain.want = append(plain.want, approx{x - 0.125*v, math.Abs(x) + math.Abs(v)})
				v = fma32(0.5, state[i], v)
				moving.bits[3] = append(moving.bits[3], f32(v))
				moving.want = append(moving.want, approx{x - 0.125*v, math.Abs(x) + math.Abs(v)})
				m, q := fma32(0.5, state[i], round(0.5*g[i])), fma32(0.75, state[n+i], round(0.25*round(g[i]*g[i])))
				adam.bits[3][i], adam.bits[3][n+i] = f32(m), f32(q)
				step := m / 0.75 / (math.Sqrt(q/0.5) + 0.25)
				adam.want = append(adam.want, approx{x - 0.125*decay*x - 0.125*step, math.Abs(x) + math.Abs(step)})
			}
			all = append(all, plain, moving, adam)
		}
		for _, most := range []float64{0.5, 1000} {
			c := kernel.Command{
				Op: kernel.ClipNorm, M: uint32(s[0]), N: uint32(s[1]),
				Params: [10]uint32{kernel.ClipNormLimit: f32(most)},
			}
			tr := testCase{
				name: fmt.Sprint(s, most), c: c, in: [4][]uint32{make([]uint32, n), words(g), words([]float64{9})},
			}
			for _, v := range g {
				v *= min(1, most/3)
				tr.want = append(tr.want, approx{v, math.Abs(v)})
			}
			all = append(all, tr)
		}
	}
	return all
}

func round(v float64) float64 { return float64(float32(v)) }

// fma32 returns x·y + z rounded to float32. The factors in these tests are simple fractions, so the float64 sum is
// exact or far from a tie, and double rounding does not occur.
func fma32(x, y, z float64) float64 { return round(x*y + z) }

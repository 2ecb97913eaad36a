package cpu

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

var (
	layerCases = flag.Int("layers", 25, "the number of generated layers whose products are compared with float64")
	layerSeed  = flag.Uint64("first-layer", 1, "the seed of the first generated layer")
	unguarded  = flag.Bool("unguarded", false, "measure the generated layers with the arithmetic of table version 9")
)

// A tensor is a generated matrix.
type tensor struct {
	rows, columns int
	v             []float32
}

func (x tensor) change(f func(row, column int, v float64) float64) {
	for i, v := range x.v {
		x.v[i] = float32(f(i/x.columns, i%x.columns, float64(v)))
	}
}

// along changes each element by a function of its row, or of its column.
func (x tensor) along(isRow bool, f func(index int, v float64) float64) {
	x.change(func(row, column int, v float64) float64 { return f(pick(isRow, row, column), v) })
}

func (x tensor) transposed() tensor {
	t := tensor{x.columns, x.rows, make([]float32, len(x.v))}
	transposeMatrix(t.v, x.rows, x.v, x.columns, x.rows, x.columns)
	return t
}

// A layer has inputs x[tokens, inputs], weights w[outputs, inputs] and output gradients g[tokens, outputs].
type layer struct {
	*rand.Rand
	x, w, g tensor
}

// power returns a power of ten whose exponent is uniform between two bounds.
func (l layer) power(least, most float64) float64 {
	return math.Pow(10, least+(most-least)*l.Float64())
}

// subset chooses some of n indices: a few, a random share, or the end of each period.
func (l layer) subset(n int) []bool {
	chosen := make([]bool, n)
	kind, share, period := l.IntN(3), l.Float64(), []int{64, 50, n}[l.IntN(3)]
	for i := range chosen {
		chosen[i] = []bool{l.IntN(50) == 0, l.Float64() < share, float64(i%period) >= share*float64(period)}[kind]
	}
	return chosen
}

// traits change one tensor, along its rows or its columns.
var traits = []struct {
	name  string
	apply func(l layer, x tensor, isRow bool)
}{
	{"heavy tails", func(l layer, x tensor, _ bool) {
		tail := 0.2 + l.Float64()
		x.change(func(_, _ int, v float64) float64 { return v / math.Pow(1-l.Float64(), tail) })
	}},
	{"wide range", func(l layer, x tensor, _ bool) {
		decades := 4 * l.Float64()
		x.change(func(_, _ int, v float64) float64 { return v * l.power(-decades, decades) })
	}},
	{"outliers", func(l layer, x tensor, isRow bool) {
		chosen, size := l.subset(max(x.rows, x.columns)), l.power(0.5, 5)
		x.along(isRow, func(i int, v float64) float64 { return pick(chosen[i], v*size, v) })
	}},
	{"units", func(l layer, x tensor, isRow bool) {
		units, decades := make([]float64, max(x.rows, x.columns)), 4*l.Float64()
		for i := range units {
			units[i] = l.power(-decades, decades)
		}
		x.along(isRow, func(i int, v float64) float64 { return v * units[i] })
	}},
	{"padding", func(l layer, x tensor, isRow bool) {
		chosen, filling := l.subset(max(x.rows, x.columns)), []float64{0, -99.9, -9999, 1e9}[l.IntN(4)]
		x.along(isRow, func(i int, v float64) float64 { return pick(chosen[i], filling, v) })
	}},
	{"sparse", func(l layer, x tensor, _ bool) {
		kept := []float64{0.9, 0.7, 0.5, 0.1, 0.02}[l.IntN(5)]
		x.change(func(_, _ int, v float64) float64 { return pick(l.Float64() < kept, v, 0) })
	}},
	{"positive", func(l layer, x tensor, _ bool) {
		mean := l.power(-1, 3)
		x.change(func(_, _ int, v float64) float64 { return max(0, v+mean) })
	}},
	{"one-hot", func(l layer, x tensor, _ bool) {
		hot, rest := l.Perm(max(x.rows, x.columns)), []float64{0, 1e-4, 1e-2}[l.IntN(3)]
		x.change(func(row, column int, v float64) float64 { return pick(hot[row]%x.columns == column, 1, rest*v) })
	}},
	{"triangle", func(_ layer, x tensor, isRow bool) {
		x.change(func(row, column int, v float64) float64 {
			return pick((row*x.columns >= column*x.rows) == isRow, v, 0)
		})
	}},
	{"band", func(l layer, x tensor, decays bool) {
		width := l.power(0, 2)
		x.change(func(row, column int, v float64) float64 {
			distance := math.Abs(float64(row*x.columns/x.rows-column)) / width
			return v * pick(decays, math.Exp(-min(distance, 20)), max(0, 1-distance))
		})
	}},
}

// couplings make the large elements of one tensor meet the small ones of another, along an axis that they share.
var couplings = []struct {
	name  string
	apply func(l layer, large, small tensor, largeByRow, smallByRow bool)
}{
	{"inverse units", func(l layer, large, small tensor, largeByRow, smallByRow bool) {
		units := make([]float64, max(large.rows, large.columns))
		for i := range units {
			units[i] = l.power(-4, 4)
		}
		large.along(largeByRow, func(i int, v float64) float64 { return v * units[i] })
		small.along(smallByRow, func(i int, v float64) float64 { return v / units[i] })
	}},
	{"masked", func(l layer, large, small tensor, largeByRow, smallByRow bool) {
		const longest = 512
		chosen, size, isFilled := l.subset(longest), l.power(0.5, pick(l.IntN(2) == 0, 2.5, 6.0)), l.IntN(2) == 0
		// The large values and the mask may each spare some lines.
		spared := func() []bool { return pick(l.IntN(2) == 0, make([]bool, longest), l.subset(longest)) }
		isOrdinary, isUnmasked := spared(), spared()
		large.change(func(row, column int, v float64) float64 {
			i, other := pick(largeByRow, row, column), pick(largeByRow, column, row)
			return pick(chosen[i] && !isOrdinary[other], size*pick(isFilled, -1, v), v)
		})
		small.change(func(row, column int, v float64) float64 {
			i, other := pick(smallByRow, row, column), pick(smallByRow, column, row)
			return pick(chosen[i] && !isUnmasked[other], 0, v)
		})
	}},
}

// newLayer draws a layer with up to three traits or couplings, and returns their names too.
func newLayer(seed uint64) (l layer, names []string) {
	l.Rand = rand.New(rand.NewPCG(seed, 0))
	side := func() int { return []int{64, 100, 128, 200, 256}[l.IntN(5)] }
	normal := func(rows, columns int) tensor {
		x := tensor{rows, columns, make([]float32, rows*columns)}
		x.change(func(_, _ int, _ float64) float64 { return l.NormFloat64() })
		return x
	}
	tokens, inputs, outputs := side(), side(), side()
	l.x, l.w, l.g = normal(tokens, inputs), normal(outputs, inputs), normal(tokens, outputs)
	for range 1 + l.IntN(3) {
		which, isFirst := l.IntN(3), l.IntN(2) == 0
		if l.IntN(5) < 3 {
			trait := traits[l.IntN(len(traits))]
			trait.apply(l, []tensor{l.x, l.w, l.g}[which], isFirst)
			names = append(names, trait.name+" "+"xwg"[which:which+1])
			continue
		}
		coupling := couplings[min(l.IntN(4), 1)]
		pair := [][2]tensor{{l.x, l.w}, {l.g, l.w}, {l.g, l.x}}[which]
		byRow := [][2]bool{{false, false}, {false, true}, {true, true}}[which]
		large := pick(isFirst, 0, 1)
		coupling.apply(l, pair[large], pair[1-large], byRow[large], byRow[1-large])
		names = append(names, coupling.name+" "+[]string{"xw", "gw", "gx"}[which])
	}
	return l, names
}

func toBFloat16(v float32) float64 {
	bits := math.Float32bits(v)
	return float64(math.Float32frombits((bits + 0x7fff + bits>>16&1) &^ 0xffff))
}

// A reference has the product a·bᵀ in float64, the Euclidean norm of each element's terms, and the product of the
// operands in bfloat16.
type reference struct {
	columns               int
	exact, norm, bfloat16 []float64
}

func newReference(a, b tensor) (r reference) {
	r.columns = b.rows
	rounded := func(x tensor) (v []float64) {
		for _, e := range x.v {
			v = append(v, toBFloat16(e))
		}
		return v
	}
	k, roundedA, roundedB := a.columns, rounded(a), rounded(b)
	for i := range a.rows {
		for j := range b.rows {
			var exact, squares, ofRounded float64
			for e := range k {
				term := float64(a.v[i*k+e]) * float64(b.v[j*k+e])
				exact, squares, ofRounded = exact+term, squares+term*term, ofRounded+roundedA[i*k+e]*roundedB[j*k+e]
			}
			r.exact, r.norm = append(r.exact, exact), append(r.norm, math.Sqrt(squares))
			r.bfloat16 = append(r.bfloat16, ofRounded)
		}
	}
	return r
}

// errors returns the 90th percentile of a result's errors, and the largest of each row. An error is relative to the
// norm of its terms. None counts as less than what sums in float32 may lose, which the bfloat16 product is spared.
func (r reference) errors(result func(i int) float64) (percentile float64, ofRows []float64) {
	const float32Error = 0x1p-17
	relative, ofRows := make([]float64, len(r.exact)), make([]float64, len(r.exact)/r.columns)
	for i, exact := range r.exact {
		relative[i] = max(math.Abs(result(i)-exact)/max(r.norm[i], 1e-300), float32Error)
		ofRows[i/r.columns] = max(ofRows[i/r.columns], relative[i])
	}
	slices.Sort(relative)
	return relative[len(relative)*9/10], ofRows
}

// ratios returns a result's errors as multiples of bfloat16's: at the 90th percentile, and in the worst row.
func (r reference) ratios(result []float32) (percentile, ofRow float64) {
	ours, ourRows := r.errors(func(i int) float64 { return float64(result[i]) })
	theirs, theirRows := r.errors(func(i int) float64 { return r.bfloat16[i] })
	for i := range ourRows {
		ofRow = max(ofRow, ourRows[i]/theirRows[i])
	}
	return ours / theirs, ofRow
}

// A tally collects the ratios of one kernel.
type tally struct {
	op                  kernel.Op
	bound               float64 // of the percentile; that of a row is four times as large
	percentiles, ofRows []float64
	failures            int
	inFloat32, elements int
}

func (s *tally) String() string {
	slices.Sort(s.percentiles)
	slices.Sort(s.ofRows)
	n := len(s.percentiles)
	return fmt.Sprintf("%s: %d of %d products exceed a bound; 90th percentile: median %.3g, worst %.3g; "+
		"largest in a row: median %.3g, worst %.3g; %d %% of the results are those of float32",
		kernel.Find(s.op).Name, s.failures, n, s.percentiles[n/2], s.percentiles[n-1], s.ofRows[n/2], s.ofRows[n-1],
		100*s.inFloat32/s.elements)
}

func TestProductsOfGeneratedLayersAreAsAccurateAsStated(t *testing.T) {
	// On normal operands, int8 has an error of 1.1 %, which is 4.7 times bfloat16's. It gets the same margins over that.
	const ofInt8 = 4.7
	tallies := []*tally{{op: kernel.GemmHalf, bound: 2}, {op: kernel.GemmRotated, bound: 2 * ofInt8}}
	for seed := *layerSeed; seed < *layerSeed+uint64(*layerCases); seed++ {
		l, names := newLayer(seed)
		for _, p := range []struct {
			name          string
			flags         uint16
			a, b          tensor // as they are stored
			rows, columns tensor // with the terms of each line in a row
		}{
			{"output", kernel.TransB, l.x, l.w, l.x, l.w},
			{"input gradient", 0, l.g, l.w, l.g, l.w.transposed()},
			{"weight gradient", kernel.TransA, l.g, l.x, l.g.transposed(), l.x.transposed()},
		} {
			want := newReference(p.rows, p.columns)
			in := [4][]float32{make([]float32, len(want.exact)), p.a.v, p.b.v}
			c := kernel.Command{Op: kernel.Gemm, Flags: p.flags,
				M: uint32(p.rows.rows), N: uint32(p.columns.rows), K: uint32(p.rows.columns)}
			inFloat32 := compute(t, c, in, vnni)
			c.Flags |= pick[uint16](*unguarded, kernel.Unguarded, 0)
			for _, s := range tallies {
				c.Op = s.op
				got := compute(t, c, in, vnni)
				percentile, ofRow := want.ratios(floats(got))
				s.percentiles, s.ofRows = append(s.percentiles, percentile), append(s.ofRows, ofRow)
				for i := range got {
					s.inFloat32 += pick(got[i] == inFloat32[i], 1, 0)
				}
				s.elements += len(got)
				if !(percentile <= s.bound && ofRow <= 4*s.bound) {
					s.failures++
					t.Errorf("layer %d %q, %s in %s: the errors are %.3g and %.3g times bfloat16's",
						seed, names, p.name, kernel.Find(s.op).Name, percentile, ofRow)
				}
			}
		}
	}
	for _, s := range tallies {
		t.Log(s)
	}
}

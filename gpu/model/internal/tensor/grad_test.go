package tensor

import (
	"cmp"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
)

func newDevice(t *testing.T) kernel.Device {
	s := device.New(cpu.New(0), 0).Session(0, kernel.Reference{})
	t.Cleanup(func() { s.Close() })
	return s
}

// random returns a matrix of normal numbers that float32 holds exactly.
func random(seed uint64, rows, cols int) dense {
	r := rand.New(rand.NewPCG(seed, 1))
	return build(rows, cols, func(int, int) float64 { return float64(float32(r.NormFloat64())) })
}

func narrowed(values []float64) (all []float32) {
	for _, v := range values {
		all = append(all, float32(v))
	}
	return all
}

// A fixture is a tape with helpers that upload frozen tensors.
type fixture struct {
	*Tape
	parameters []Tensor // the inputs of a case themselves, of which the case gets copies
}

func (f fixture) frozen(m dense) Tensor { return f.alloc.Vector(narrowed(m.v)).Reshape(m.cols) }

func (f fixture) indices(list ...int32) Tensor {
	x := f.alloc.New(len(list), 1).As(kernel.I32)
	f.alloc.Err = cmp.Or(f.alloc.Err, Write(f.Device, x, list))
	return x
}

// buckets uploads the lists of buckets with the given lengths.
func (f fixture) buckets(lengths [][]int) (all []Bucket) {
	row := 0
	for _, own := range lengths {
		b := Bucket{Sequences: len(own), Length: own[0], FirstRow: row}
		slotRows, filled := make([]int32, b.Slots()), make([]float64, b.Slots())
		var rowSlots []int32
		for i, n := range own {
			for slot := i; slot < n*b.Sequences; slot += b.Sequences {
				slotRows[slot], filled[slot] = int32(row), 1
				rowSlots = append(rowSlots, int32(slot))
				row++
			}
		}
		b.Rows, b.SlotRows, b.RowSlots = len(rowSlots), f.indices(slotRows...), f.indices(rowSlots...)
		b.Filled = f.frozen(dense{len(filled), 1, filled})
		all = append(all, b)
	}
	return all
}

// A gradientCase is one operation, both on a tape and in float64. Its name starts with that of the method.
type gradientCase struct {
	name      string
	inputs    []dense
	record    func(f fixture, x []Tensor) Tensor
	reference func(x []dense) dense
	// isLoss means that the operation starts the backward pass itself, for the sum of its results.
	isLoss    bool
	precision kernel.Precision
}

// shaped returns random inputs, given the rows and columns of each.
func shaped(sizes ...int) (all []dense) {
	for i := 0; i < len(sizes); i += 2 {
		all = append(all, random(uint64(i), sizes[i], sizes[i+1]))
	}
	return all
}

func unaryCase(name string, op func(*Tape, Tensor) Tensor, f func(float64) float64) gradientCase {
	return gradientCase{name: name, inputs: shaped(3, 5),
		record:    func(f fixture, x []Tensor) Tensor { return op(f.Tape, x[0]) },
		reference: func(x []dense) dense { return x[0].apply(f) }}
}

func binaryCase(name string, op func(*Tape, Tensor, Tensor) Tensor, f func(a, b float64) float64) gradientCase {
	return gradientCase{name: name, inputs: shaped(4, 7, 4, 7),
		record:    func(f fixture, x []Tensor) Tensor { return op(f.Tape, x[0], x[1]) },
		reference: func(x []dense) dense { return combine(x[0], x[1], f) }}
}

func rowCase(name string, op func(*Tape, Tensor, Tensor) Tensor, f func(a, b float64) float64) gradientCase {
	row := random(9, 1, 5)
	return gradientCase{name: name, inputs: shaped(3, 5),
		record:    func(f fixture, x []Tensor) Tensor { return op(f.Tape, x[0], f.frozen(row)) },
		reference: func(x []dense) dense { return combine(x[0], row, f) }}
}

func elementwiseCases() []gradientCase {
	const alpha, limit = 1.702, 0.75
	return []gradientCase{
		unaryCase("Copy", func(t *Tape, x Tensor) Tensor { return t.Copy(x, x) }, func(x float64) float64 { return x }),
		unaryCase("Zero", func(t *Tape, x Tensor) Tensor { return t.Add(t.Zero(x), x) },
			func(x float64) float64 { return x }),
		unaryCase("GELU", (*Tape).GELU, gelu),
		unaryCase("Sigmoid", (*Tape).Sigmoid, sigmoid),
		unaryCase("Mul by itself", func(t *Tape, x Tensor) Tensor { return t.Add(t.Mul(x, x), x) },
			func(x float64) float64 { return x*x + x }),
		binaryCase("Add", (*Tape).Add, plus),
		binaryCase("Mul", (*Tape).Mul, times),
		binaryCase("SigmoidGate", (*Tape).SigmoidGate, func(x, gate float64) float64 { return x * sigmoid(gate) }),
		binaryCase("SwiGLU", (*Tape).SwiGLU, func(gate, up float64) float64 { return silu(gate) * up }),
		binaryCase("ClampedSwiGLU", func(t *Tape, gate, up Tensor) Tensor { return t.ClampedSwiGLU(gate, up, alpha, limit) },
			func(gate, up float64) float64 {
				return silu(alpha*min(gate, limit)) / alpha * (max(-limit, min(up, limit)) + 1)
			}),
		rowCase("AddRow", (*Tape).AddRow, plus),
		rowCase("MulRow", (*Tape).MulRow, times),
	}
}

func rowwiseCases() []gradientCase {
	return []gradientCase{{
		name: "ScaleRows", inputs: shaped(3, 5, 3, 1),
		record:    func(f fixture, x []Tensor) Tensor { return f.ScaleRows(x[0], x[0], x[1]) },
		reference: func(x []dense) dense { return combine(x[0], x[1], times) },
	}, {
		name: "Softmax", inputs: shaped(3, 5),
		record: func(f fixture, x []Tensor) Tensor { return f.Softmax(x[0]) },
		reference: func(x []dense) dense {
			return build(3, 5, func(i, j int) float64 { return math.Exp(x[0].at(i, j)) / sumOfExp(x[0].row(i)) })
		},
	}, {
		name: "RMSNorm", inputs: shaped(3, 5, 1, 5),
		record: func(f fixture, x []Tensor) Tensor { return f.RMSNorm(x[0], x[0], f.parameters[1], 0.1) },
		reference: func(x []dense) dense {
			return build(3, 5, func(i, j int) float64 {
				return x[0].at(i, j) * x[1].v[j] / math.Sqrt(dot(x[0].row(i), x[0].row(i))/5+0.1)
			})
		},
	}}
}

func indexingCases() []gradientCase {
	rows := []int32{2, 0, 2, 3}
	gathered := func(x []dense) dense {
		return build(4, 3, func(i, j int) float64 { return x[0].at(int(rows[i]), j) })
	}
	return []gradientCase{{
		name: "CopyColumns", inputs: shaped(3, 7),
		record:    func(f fixture, x []Tensor) Tensor { return f.CopyColumns(x[0].Shaped(3, 2), x[0], 4) },
		reference: func(x []dense) dense { return build(3, 2, func(i, j int) float64 { return x[0].at(i, 4+j) }) },
	}, {
		name: "Gather", inputs: shaped(5, 3), reference: gathered,
		record: func(f fixture, x []Tensor) Tensor { return f.Gather(x[0].Slice(0, 4), x[0], f.indices(rows...)) },
	}, {
		name: "Gather from a parameter", inputs: shaped(5, 3), reference: gathered,
		record: func(f fixture, x []Tensor) Tensor {
			return f.Gather(x[0].Slice(0, 4), f.parameters[0], f.indices(rows...))
		},
	}, {
		name: "ScatterAdd", inputs: shaped(5, 3, 4, 3),
		record: func(f fixture, x []Tensor) Tensor { return f.ScatterAdd(x[0], x[1], f.indices(rows...)) },
		reference: func(x []dense) dense {
			sum := dense{5, 3, slices.Clone(x[0].v)}
			for i, v := range x[1].v {
				sum.row(int(rows[i/3]))[i%3] += v
			}
			return sum
		},
	}, {
		name: "TopK", inputs: shaped(3, 6),
		record: func(f fixture, x []Tensor) Tensor {
			top, _ := f.TopK(x[0].Shaped(3, 2), x[0].Shaped(3, 2).As(kernel.I32), x[0])
			return top
		},
		reference: func(x []dense) dense {
			return build(3, 2, func(i, j int) float64 { return slices.Sorted(slices.Values(x[0].row(i)))[5-j] })
		},
	}, {
		name: "GroupBy", inputs: shaped(2, 2),
		record: func(f fixture, x []Tensor) Tensor {
			_, sorted := f.GroupBy(x[0].Shaped(8, 1).As(kernel.I32), x[0].Reshape(1), f.indices(rows...).Reshape(2), x[0])
			return sorted
		},
		reference: func(x []dense) dense { return dense{4, 1, []float64{x[0].v[1], x[0].v[0], x[0].v[2], x[0].v[3]}} },
	}}
}

func matmulCases() []gradientCase {
	weight, bias, experts, which := random(20, 4, 6), random(21, 1, 4), random(22, 3*4, 6), []int32{0, 0, 2}
	return []gradientCase{{
		name: "Project", inputs: shaped(3, 6, 4, 6, 2, 6, 4, 2, 3, 4),
		record: func(f fixture, x []Tensor) Tensor {
			adapter := LoRA{A: f.parameters[2], B: f.parameters[3], Scale: 0.5, LowRank: Tensor{Rows: 3, Cols: 2}}
			both := []Projection{
				{Dst: x[4], Weight: f.parameters[1], Accumulate: true},
				{Dst: x[4], Weight: f.frozen(weight), Bias: f.frozen(bias), Adapters: []LoRA{adapter}},
			}
			f.Project(x[0], both, ProjectOptions{})
			return f.Mul(both[0].Dst, both[1].Dst)
		},
		reference: func(x []dense) dense {
			adapted := linear(linear(x[0], x[2]), x[3]).apply(func(v float64) float64 { return v / 2 })
			second := combine(combine(linear(x[0], weight), bias, plus), adapted, plus)
			return combine(combine(linear(x[0], x[1]), x[4], plus), second, times)
		},
	}, {
		name: "GroupedMatMul", inputs: shaped(3, 6),
		record: func(f fixture, x []Tensor) Tensor {
			return f.GroupedMatMul(x[0].Shaped(3, 4), x[0], f.frozen(experts), f.indices(which...))
		},
		reference: func(x []dense) dense {
			return build(3, 4, func(i, j int) float64 { return dot(x[0].row(i), experts.row(4*int(which[i])+j)) })
		},
	}}
}

func attentionCase(name string, buckets [][]int, o AttentionOptions, sinks []float64, maxFLOP uint64) gradientCase {
	o.HeadDim, o.KVHeads = 6, 2
	lengths, frequencies := slices.Concat(buckets...), dense{1, 2, []float64{1, 0.25}}
	rows, queryScale := len(starts(lengths)), dense{1, 6, []float64{1.5, 1.5, 1.5, 1.5, 1, 1}}
	return gradientCase{
		name: "Attention " + name, inputs: shaped(rows, 24, rows, 12, rows, 12),
		record: func(f fixture, x []Tensor) Tensor {
			f.maxFLOP = cmp.Or(maxFLOP, f.maxFLOP)
			if sinks != nil {
				o.Sinks = f.frozen(dense{1, 4, sinks})
			}
			r := Rotation{RoPEOptions{HeadDim: 6, Frequencies: f.frozen(frequencies)}, f.frozen(queryScale)}
			return f.Attention(x[0], x[1], x[2], f.buckets(buckets), r, o)
		},
		reference: func(x []dense) dense {
			q := combine(rotated(x[0], lengths, 6, frequencies.v), queryScale, times)
			return attention(q, rotated(x[1], lengths, 6, frequencies.v), x[2], lengths, o, sinks)
		},
	}
}

// deltaCase has two key heads. With alike keys and slow decays, a power series for the inverse would lose all digits.
func deltaCase(name string, heads int, lengths []int, rate, keySpread float64) gradientCase {
	const size = 16
	rows, bias := len(starts(lengths)), random(30, 1, heads)
	rates := build(1, heads, func(_, j int) float64 { return rate * float64(1+j) })
	inputs := shaped(rows, (4+heads)*size, rows, heads, rows, heads)
	for i, v := range inputs[0].v {
		if column := i % inputs[0].cols; column/size/2 == 1 && keySpread > 0 {
			inputs[0].v[i] = float64(float32(1 + keySpread*v))
		}
	}
	return gradientCase{
		name: "DeltaRule " + name, inputs: inputs,
		record: func(f fixture, x []Tensor) Tensor {
			gates := DeltaGates{Alpha: x[1], Beta: x[2], Bias: f.frozen(bias), Rate: f.frozen(rates)}
			return f.DeltaRule(x[0].Shaped(rows, heads*size), x[0], gates, lengths)
		},
		reference: func(x []dense) dense { return deltaRule(x[0], x[1], x[2], bias, rates, size, lengths) },
	}
}

func sequenceCases() []gradientCase {
	padded, sinks := [][]int{{7, 5}, {3}}, []float64{-1, 0, 0.5, 3}
	filter, lengths := random(31, 4, 5), []int{6, 1, 3}
	return []gradientCase{
		attentionCase("of one sequence", [][]int{{6}}, AttentionOptions{}, nil, 0),
		attentionCase("of buckets", padded, AttentionOptions{Scale: 0.3}, nil, 0),
		attentionCase("in parts", padded, AttentionOptions{}, nil, 6000),
		attentionCase("with a window", padded, AttentionOptions{Window: 4}, nil, 0),
		attentionCase("with a soft cap, in tiles", padded, AttentionOptions{SoftCap: 1.5}, nil, 6000),
		attentionCase("with sinks", padded, AttentionOptions{}, sinks, 0),
		attentionCase("with sinks and a window, in tiles", padded, AttentionOptions{Window: 2}, sinks, 6000),
		{
			name: "CausalConv", inputs: shaped(10, 5),
			record:    func(f fixture, x []Tensor) Tensor { return f.CausalConv(x[0], f.frozen(filter), lengths) },
			reference: func(x []dense) dense { return causalConv(x[0], filter, lengths) },
		},
		deltaCase("of one token", 2, []int{1}, -0.5, 0),
		deltaCase("over several chunks and sequences", 4, []int{140, 1, 52}, -0.015625, 0),
		deltaCase("with decays that underflow", 2, []int{70}, -48, 0),
		deltaCase("with alike keys", 2, []int{128}, -0.0009765625, 0.125),
	}
}

func lossCases() []gradientCase {
	head, targets := random(40, 7, 4), []int32{3, -1, 0, 6, 2}
	losses := func(f fixture, x, head Tensor) Tensor {
		return f.CrossEntropy(x, CrossEntropyOptions{
			RowsAtOnce: 2, Targets: f.indices(targets...), Scale: 1,
			Logits: func(rows Tensor) Tensor {
				logits := []Projection{{Dst: Tensor{Rows: rows.Rows, Cols: 7}, Weight: head}}
				f.Project(rows, logits, ProjectOptions{})
				return logits[0].Dst
			},
		})
	}
	reference, pairs, weights := random(41, 5, 1), []int32{0, 0, 0, 1, 1}, []float64{0.5, 0.5, -0.5, 0.5, -0.5}
	return []gradientCase{{
		name: "CrossEntropy", inputs: shaped(5, 4, 7, 4), isLoss: true,
		record:    func(f fixture, x []Tensor) Tensor { return losses(f, x[0], f.parameters[1]) },
		reference: func(x []dense) dense { return crossEntropy(linear(x[0], x[1]), targets) },
	}, {
		name: "PreferenceLoss", inputs: shaped(5, 4), isLoss: true,
		record: func(f fixture, x []Tensor) Tensor {
			p := Pairs{Count: 2, Of: f.indices(pairs...), Weights: f.frozen(dense{5, 1, weights})}
			return f.PreferenceLoss(x[0], losses(f, x[0], f.frozen(head)), f.frozen(reference), p)
		},
		reference: func(x []dense) dense {
			margins := dense{2, 1, make([]float64, 2)}
			for i, loss := range crossEntropy(linear(x[0], head), targets).v {
				margins.v[pairs[i]] += weights[i] * (reference.v[i] - loss)
			}
			return margins.apply(func(margin float64) float64 { return -math.Log(sigmoid(margin)) })
		},
	}}
}

func gradientCases() []gradientCase {
	return slices.Concat(elementwiseCases(), rowwiseCases(), indexingCases(), matmulCases(), sequenceCases(), lossCases())
}

// run returns the result of a case, and the gradients of its inputs for the sum of that result times the weights.
func (c gradientCase) run(t *testing.T, weights dense, recompute bool) (result, gradients []float32) {
	alloc := Allocator{Device: newDevice(t)}
	var all []float32
	for _, m := range c.inputs {
		all = append(all, narrowed(m.v)...)
	}
	values, grads, out := alloc.Vector(all), alloc.New(1, len(all)), alloc.New(weights.rows, weights.cols)
	f := fixture{Tape: NewTape(TapeConfig{
		Device: alloc.Device, Kernels: kernel.LatestVersion, MaxLength: 8, Parameters: values.Buffer, Gradients: grads.Buffer,
		Precision: c.precision,
	})}
	var copies []Tensor
	for _, m := range c.inputs {
		x := values.Shaped(m.rows, m.cols)
		f.parameters, copies, values = append(f.parameters, x), append(copies, f.Copy(x, x)), values.from(x.elements())
	}
	var y Tensor
	if recompute {
		y = f.Recompute(func() Tensor { return c.record(f, copies) })
	} else {
		y = c.record(f, copies)
	}
	f.ops.Copy(out, y)
	if !c.isLoss {
		f.accumulate(y, f.frozen(weights))
	}
	f.Backward()
	cmds, err := (&Arena{Device: alloc.Device}).Place(f.Tape)
	if err == nil {
		_, err = alloc.Device.Submit(cmds)
	}
	result, errResult := Read[float32](alloc.Device, out)
	gradients, errGradients := Read[float32](alloc.Device, grads)
	if err := cmp.Or(alloc.Err, err, errResult, errGradients); err != nil {
		t.Fatal(err)
	}
	return result, gradients
}

// finiteDifference returns the derivative of the weighted result by one element of an input.
func (c gradientCase) finiteDifference(weights dense, element *float64) float64 {
	const step = 1e-6
	was := *element
	defer func() { *element = was }()
	*element = was + step
	above := dot(c.reference(c.inputs).v, weights.v)
	*element = was - step
	return (above - dot(c.reference(c.inputs).v, weights.v)) / (2 * step)
}

func TestEachRuleMatchesFiniteDifferences(t *testing.T) {
	const tolerance, samples = 2e-5, 100
	for _, c := range gradientCases() {
		t.Run(c.name, func(t *testing.T) {
			want := c.reference(c.inputs)
			weights := random(50, want.rows, want.cols)
			if c.isLoss {
				weights = weights.apply(func(float64) float64 { return 1 })
			}
			result, gradients := c.run(t, weights, false)
			for i, v := range want.v {
				if !(math.Abs(float64(result[i])-v) < tolerance*max(1, math.Abs(v))) {
					t.Fatalf("element %d of the result is %v, want %v", i, result[i], v)
				}
			}
			if _, again := c.run(t, weights, !c.isLoss); !slices.Equal(again, gradients) {
				t.Error("recomputation changes the gradients")
			}
			for n, m := range c.inputs {
				for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(len(m.v))[:min(samples, len(m.v))] {
					want := c.finiteDifference(weights, &m.v[i])
					if !(math.Abs(float64(gradients[i])-want) < tolerance*max(1, math.Abs(want))) {
						t.Fatalf("element %d of input %d has the gradient %v, want %v", i, n, gradients[i], want)
					}
				}
				gradients = gradients[len(m.v):]
			}
		})
	}
}

// Rounding normal numbers to 8 bits changes a product by about 1 % of its norm.
func TestInt8ProjectionAndBothGradientsAreCloseToFloat32(t *testing.T) {
	const rows, in, out = 128, 160, 130
	c := gradientCase{inputs: shaped(rows, in, out, in), record: func(f fixture, x []Tensor) Tensor {
		p := []Projection{{Dst: Tensor{Rows: rows, Cols: out}, Weight: f.parameters[1], Bias: f.frozen(random(7, 1, out))}}
		f.Project(x[0], p, ProjectOptions{})
		return p[0].Dst
	}}
	want, wantGradients := c.run(t, random(50, rows, out), false)
	c.precision = kernel.Int8Precision
	got, gradients := c.run(t, random(50, rows, out), false)
	for name, pair := range map[string][2][]float32{
		"result": {got, want}, "input's gradient": {gradients[:rows*in], wantGradients[:rows*in]},
		"weights' gradient": {gradients[rows*in:], wantGradients[rows*in:]},
	} {
		var difference, norm float64
		for i, v := range pair[1] {
			difference, norm = math.Hypot(difference, float64(pair[0][i]-v)), math.Hypot(norm, float64(v))
		}
		if d := difference / norm; !(d > 0.001 && d < 0.02) {
			t.Errorf("the %s differs by %.2g of its norm", name, d)
		}
	}
}

func TestEveryOperationHasAGradientCase(t *testing.T) {
	bookkeeping := []string{"Backward", "KeptBytes", "Recompute", "Reset", "Sum"}
	cases := gradientCases()
	for method := range reflect.TypeFor[*Tape]().Methods() {
		tests := func(c gradientCase) bool { return strings.Fields(c.name)[0] == method.Name }
		if !slices.ContainsFunc(cases, tests) && !slices.Contains(bookkeeping, method.Name) {
			t.Errorf("Tape.%s has no case in gradientCases", method.Name)
		}
	}
}

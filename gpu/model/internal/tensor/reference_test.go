package tensor

import (
	"cmp"
	"math"
	"slices"
)

// This file computes the operations of a Tape in float64, straight from their definitions.

// A dense is a matrix on the host.
type dense struct {
	rows, cols int
	v          []float64
}

func build(rows, cols int, element func(i, j int) float64) dense {
	m := dense{rows, cols, make([]float64, rows*cols)}
	for i := range m.v {
		m.v[i] = element(i/cols, i%cols)
	}
	return m
}

func (m dense) at(i, j int) float64 { return m.v[i*m.cols+j] }

func (m dense) row(i int) []float64 { return m.v[i*m.cols:][:m.cols] }

func (m dense) apply(f func(float64) float64) dense {
	return build(m.rows, m.cols, func(i, j int) float64 { return f(m.at(i, j)) })
}

func combine(a, b dense, f func(a, b float64) float64) dense {
	return build(a.rows, a.cols, func(i, j int) float64 { return f(a.at(i, j), b.at(i%b.rows, j%b.cols)) })
}

func plus(a, b float64) float64  { return a + b }
func times(a, b float64) float64 { return a * b }

func dot(a, b []float64) (sum float64) {
	for i := range a {
		sum += a[i] * b[i]
	}
	return sum
}

func linear(x, w dense) dense {
	return build(x.rows, w.rows, func(i, j int) float64 { return dot(x.row(i), w.row(j)) })
}

func sigmoid(x float64) float64  { return 1 / (1 + math.Exp(-x)) }
func silu(x float64) float64     { return x * sigmoid(x) }
func softplus(x float64) float64 { return math.Log1p(math.Exp(x)) }

func gelu(x float64) float64 {
	return x / 2 * (1 + math.Tanh(math.Sqrt(2/math.Pi)*(x+0.044715*x*x*x)))
}

func sumOfExp(row []float64) (sum float64) {
	for _, v := range row {
		sum += math.Exp(v)
	}
	return sum
}

func crossEntropy(logits dense, targets []int32) dense {
	return build(logits.rows, 1, func(i, _ int) float64 {
		if targets[i] < 0 {
			return 0
		}
		return math.Log(sumOfExp(logits.row(i))) - logits.at(i, int(targets[i]))
	})
}

// starts returns the first row of each row's sequence.
func starts(lengths []int) (all []int) {
	for _, n := range lengths {
		all = append(all, slices.Repeat([]int{len(all)}, n)...)
	}
	return all
}

// rotated applies RoPE to adjacent pairs.
func rotated(x dense, lengths []int, headDim int, frequencies []float64) dense {
	start := starts(lengths)
	return build(x.rows, x.cols, func(i, j int) float64 {
		pair := j % headDim / 2
		if pair >= len(frequencies) {
			return x.at(i, j)
		}
		sin, cos := math.Sincos(float64(i-start[i]) * frequencies[pair])
		if j%2 == 0 {
			sin = -sin
		}
		return x.at(i, j)*cos + x.at(i, j^1)*sin
	})
}

func attention(q, k, v dense, lengths []int, o AttentionOptions, sinks []float64) dense {
	start, size := starts(lengths), o.HeadDim
	scale, group := cmp.Or(o.Scale, 1/math.Sqrt(float64(size))), q.cols/k.cols
	return build(q.rows, q.cols, func(i, j int) float64 {
		head := j / size
		kv := head / group * size
		var sum, divisor float64
		if sinks != nil {
			divisor = math.Exp(sinks[head])
		}
		for seen := max(start[i], i+1-cmp.Or(o.Window, i+1)); seen <= i; seen++ {
			score := scale * dot(q.row(i)[head*size:][:size], k.row(seen)[kv:])
			if o.SoftCap != 0 {
				score = o.SoftCap * math.Tanh(score/o.SoftCap)
			}
			sum += math.Exp(score) * v.at(seen, kv+j%size)
			divisor += math.Exp(score)
		}
		return sum / divisor
	})
}

func causalConv(x, filter dense, lengths []int) dense {
	start := starts(lengths)
	return build(x.rows, x.cols, func(i, j int) float64 {
		sum := 0.0
		for lag := range min(filter.rows, i+1-start[i]) {
			sum += filter.at(filter.rows-1-lag, j) * x.at(i-lag, j)
		}
		return silu(sum)
	})
}

func deltaRule(qkv, alpha, beta, bias, rate dense, size int, lengths []int) dense {
	start, heads := starts(lengths), alpha.cols
	keyHeads := (qkv.cols/size - heads) / 2
	out, state := build(qkv.rows, heads*size, func(int, int) float64 { return 0 }), make([]float64, size*size)
	for h := range heads {
		for i := range qkv.rows {
			if start[i] == i {
				clear(state)
			}
			head := func(n int) []float64 { return qkv.row(i)[n*size:][:size] }
			q, k, v := head(h%keyHeads), head(keyHeads+h%keyHeads), head(2*keyHeads+h)
			qLength, kLength := math.Sqrt(dot(q, q)+1e-6), math.Sqrt(dot(k, k)+1e-6)
			decay := math.Exp(rate.v[h] * softplus(alpha.at(i, h)+bias.v[h]))
			for j := range size {
				column := state[j*size:][:size]
				update := sigmoid(beta.at(i, h)) * (v[j] - decay*dot(column, k)/kLength)
				for d := range column {
					column[d] = decay*column[d] + k[d]/kLength*update
				}
				out.row(i)[h*size+j] = dot(column, q) / qLength / math.Sqrt(float64(size))
			}
		}
	}
	return out
}

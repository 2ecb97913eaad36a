// Package classifier trains a softmax classifier by gradient descent on a device, with four kernels in each step.
//
// The data is synthetic and deterministic: random points labelled by a linear rule with noise.
package classifier

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/kernel/op"
)

const (
	points   = 1024 // size of the training set, and of the test set
	features = 24   // input dimensions, including a constant 1 for the bias
	classes  = 6
	// stepsPerSubmit is the number of training steps in one command list.
	stepsPerSubmit = 20
)

// A Result holds a classifier's scores on the test set.
type Result struct {
	Loss     float64 // mean cross entropy in nats; guessing gives ln 6 = 1.79
	Accuracy float64 // fraction of points classified correctly
}

// Train runs gradient descent at the given learning rate. It periodically calls progress with the number of completed
// steps.
func Train(dev kernel.Device, rate float32, steps int, progress func(done int)) (Result, error) {
	t := trainer{dev: dev, rate: rate}
	if err := t.prepare(); err != nil {
		return Result{}, fmt.Errorf("train: %w", err)
	}
	for done := 0; done < steps; {
		n := min(stepsPerSubmit, steps-done)
		if err := t.descend(n); err != nil {
			return Result{}, fmt.Errorf("train: %w", err)
		}
		done += n
		progress(done)
	}
	r, err := t.test()
	if err != nil {
		return Result{}, fmt.Errorf("test: %w", err)
	}
	return r, nil
}

type trainer struct {
	dev  kernel.Device
	rate float32
	// negLabels holds the negated one-hot labels of trainX. Adding it to probs gives the gradient of the logits.
	trainX, negLabels, testX, weights, probs kernel.Buffer

	testLabels []int // labels of testX
}

func (t *trainer) prepare() error {
	r := rand.New(rand.NewPCG(2026, 1))
	rule := normal(r, features*classes)
	trainX, trainLabels := label(r, rule)
	testX, testLabels := label(r, rule)
	t.testLabels = testLabels
	negLabels := make([]float32, points*classes)
	for i, class := range trainLabels {
		negLabels[i*classes+class] = -1
	}
	for _, part := range []struct {
		b *kernel.Buffer
		v []float32
	}{
		{&t.trainX, trainX}, {&t.negLabels, negLabels}, {&t.testX, testX},
		{&t.weights, make([]float32, features*classes)}, {&t.probs, make([]float32, points*classes)},
	} {
		p, err := binary.Append(nil, binary.LittleEndian, part.v)
		if err != nil {
			return err
		}
		if *part.b, err = t.dev.Alloc(uint64(len(p))); err != nil {
			return err
		}
		if err := t.dev.Write(*part.b, 0, p); err != nil {
			return err
		}
	}
	return nil
}

func normal(r *rand.Rand, n int) []float32 {
	v := make([]float32, n)
	for i := range v {
		v[i] = float32(r.NormFloat64())
	}
	return v
}

// label generates points and labels each point with the class that has the highest score. The scores come from the
// given linear rule, plus noise.
func label(r *rand.Rand, rule []float32) (x []float32, class []int) {
	x = normal(r, points*features)
	for i := range points {
		row := x[i*features : (i+1)*features]
		row[features-1] = 1
		best, top := 0, math.Inf(-1)
		for c := range classes {
			score := 2 * r.NormFloat64()
			for f, v := range row {
				score += float64(v * rule[f*classes+c])
			}
			if score > top {
				best, top = c, score
			}
		}
		class = append(class, best)
	}
	return x, class
}

// descend takes n steps: probs = softmax(X·W); W -= rate/points · Xᵀ·(probs - labels).
func (t *trainer) descend(n int) error {
	add := op.Add{Dst: op.At(t.probs), A: op.At(t.probs), B: op.At(t.negLabels), Rows: points, Cols: classes}.Command()
	learn := op.Gemm{Dst: op.At(t.weights), A: op.At(t.trainX), TransA: true, B: op.At(t.probs),
		M: features, N: classes, K: points, Alpha: -t.rate / points, Beta: 1}.Command()
	var cmds []kernel.Command
	for range n {
		cmds = append(append(cmds, t.predict(t.trainX)...), add, learn)
	}
	_, err := t.dev.Submit(cmds)
	return err
}

// predict returns the commands that compute the class probabilities of x.
func (t *trainer) predict(x kernel.Buffer) []kernel.Command {
	return []kernel.Command{
		op.Gemm{Dst: op.At(t.probs), A: op.At(x), B: op.At(t.weights), M: points, N: classes, K: features}.Command(),
		op.Softmax{Dst: op.At(t.probs), X: op.At(t.probs), Rows: points, Cols: classes}.Command(),
	}
}

func (t *trainer) test() (Result, error) {
	if _, err := t.dev.Submit(t.predict(t.testX)); err != nil {
		return Result{}, err
	}
	p, probs := make([]byte, 4*points*classes), make([]float32, points*classes)
	if err := t.dev.Read(t.probs, 0, p); err != nil {
		return Result{}, err
	}
	if _, err := binary.Decode(p, binary.LittleEndian, probs); err != nil {
		return Result{}, err
	}
	var res Result
	for i, class := range t.testLabels {
		row := probs[i*classes : (i+1)*classes]
		res.Loss -= math.Log(max(float64(row[class]), 1e-30)) / points
		right := 1.0 / points
		for c, v := range row {
			if c != class && v >= row[class] {
				right = 0
			}
		}
		res.Accuracy += right
	}
	return res, nil
}

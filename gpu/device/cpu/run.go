package cpu

import (
	"fmt"
	"sync"
	"sync/atomic"

	"idlemesh/gpu/device/cpu/internal/ndarray"
	"idlemesh/gpu/kernel"
)

// A call is one command with its operands resolved to slices. The slices dst, a, b and d hold the operands Dst, A, B
// and C respectively. The struct is reused from one command to the next.
type call struct {
	features
	c            *kernel.Command
	dst, a, b, d []uint32
	stop         <-chan struct{}
	threads      int
	pool         *workerPool
	scratch      *sync.Pool
	group        *commandGroup // group that this call belongs to
	ownCall      *ownCall
	arrays       *ndarray.Runner

	prepacked bool // b holds panels; see layout
	upcoming  upcoming
	fused     []kernel.Command // the commands after a convolution that run in its epilogue; see fusable
	residual  []uint32         // what the first of them adds

	part kernel.Command // the matmul that forEachRun is running

	split
	grid         grid
	queue        rangeQueue
	p            matmul
	tiled        tiledPass
	scaled       scaledProduct
	conv         convolution
	tile         weightTile
	stats        []float32 // inverse standard deviation and mean of each row, for normBack
	axes         axes
	program      program
	chunkResults []float32 // results of attentionPacked's chunks, if several threads share a bundle
}

// A split describes how forRows or forSpans divides a kernel's work into parallel blocks.
type split struct {
	each       func(o *call, i int)      // callback of forRows
	span       func(o *call, lo, hi int) // callback of forSpans
	n          int                       // total number of rows or elements
	size       int                       // rows or elements per block
	nextColumn atomic.Int64              // next unclaimed column or tile, for kernels that schedule their own work
}

func (o *call) run() error {
	m, n := int(o.c.M), int(o.c.N)
	switch o.c.Op {
	case kernel.Gemm:
		o.gemm()
	case kernel.GemmQ8, kernel.GemmQ4, kernel.GemmI8:
		o.gemmQuantized()
	case kernel.GemmAffine:
		o.gemmAffine()
	case kernel.GemmRotated, kernel.GemmHalf:
		o.gemmScaled()
	case kernel.GemmGGUF:
		o.gemmWeights()
	case kernel.GemmGGUFBack:
		o.gemmWeightsBack(0)
	case kernel.GemmGrouped:
		o.gemmGrouped()
	case kernel.GemmExperts:
		o.gemmExperts()
	case kernel.Rotary:
		o.forRows(m*n*int(o.c.K), 3*int(o.c.L), (*call).rotary)
	case kernel.SDPA:
		o.sdpa()
	case kernel.SDPABack:
		o.sdpaBack()
	case kernel.GroupBy:
		o.groupBy()
	case kernel.Quantize:
		o.forSpans(m*n/kernel.Block, 2*kernel.Block, (*call).quantize)
	case kernel.Conv2D:
		o.conv2d()
	case kernel.WinogradInput, kernel.WinogradOutput:
		o.winograd()
	case kernel.Pool2D:
		w := o.c.Window()
		o.forRows(m*w.OutHigh, 2*w.OutWide*w.Kernel[0]*w.Kernel[1], (*call).pool2d)
	case kernel.LayerNorm:
		o.forRows(m, 8*n, (*call).layernorm)
	case kernel.LogSoftmax:
		o.forRows(m, 24*n, (*call).logSoftmax)
	case kernel.BatchNorm:
		o.forRows(m*n, 2*int(o.c.K), (*call).batchnorm)
	case kernel.Unary:
		o.forSpans(m*n, 20, (*call).unary)
	case kernel.Binary:
		o.binary()
	case kernel.Reduce:
		o.reduce()
	case kernel.Expression:
		o.expression()
	case kernel.Im2col, kernel.Col2im:
		o.im2col()
	case kernel.Transpose:
		o.transpose()
	case kernel.Cast:
		o.cast()
	case kernel.Random:
		o.forSpans((m*n+3)/4, 80, (*call).random)
	case kernel.Conv2DBackData, kernel.Conv2DBackFilter, kernel.RMSNormBack, kernel.LayerNormBack, kernel.SoftmaxBack,
		kernel.CrossEntropy, kernel.CrossEntropyBack, kernel.UnaryBack, kernel.SwiGLUBack, kernel.GetRowsBack,
		kernel.AttentionBack, kernel.SGD, kernel.AdamW, kernel.ClipNorm, kernel.RMSNormBackData:
		o.train(m, n)
	default:
		if o.c.Op.IsArray() {
			o.runArray()
			return nil
		}
		return o.runToken(m, n)
	}
	return nil
}

// runToken runs the kernels that a language model needs besides matmuls.
func (o *call) runToken(m, n int) error {
	switch o.c.Op {
	case kernel.RMSNorm:
		o.forRows(m, 4*n, (*call).rmsnorm)
	case kernel.Softmax:
		o.forRows(m, 20*n, (*call).softmax)
	case kernel.Add, kernel.Mul:
		o.forSpans(m*n, 1, (*call).pairwise)
	case kernel.SwiGLU:
		o.forSpans(m*n, 20, (*call).swiglu)
	case kernel.GetRows:
		if n <= maxShortRow && o.c.A.Type == kernel.F32 {
			o.forSpans(m, 4*n, (*call).getShortRows)
		} else {
			o.forRows(m, n, (*call).getRows)
		}
	case kernel.RoPE:
		o.forRows(m, 4*n*int(o.c.K), (*call).rope)
	case kernel.KVAppend:
		o.kvAppend()
	case kernel.Attention, kernel.AttentionPaged:
		o.attention()
	case kernel.KVPack:
		o.kvPack()
	case kernel.AttentionPacked:
		o.attentionPacked()
	case kernel.CausalConv:
		o.causalConv()
	case kernel.DeltaRule:
		o.forRows(n, 4*m*int(o.c.K*o.c.K), (*call).deltaRule)
	case kernel.ArgMax:
		o.forRows(m, n, (*call).argmax)
	case kernel.TopK:
		o.forRows(m, 4*n, (*call).topk)
	case kernel.Sample:
		o.forRows(m, 40*n, (*call).sample)
	case kernel.Fill:
		o.forSpans(m*n, 1, (*call).fill)
	case kernel.Copy:
		o.forSpans(m*n, 1, (*call).copy)
	default:
		return fmt.Errorf("cpu: no kernel %d", o.c.Op)
	}
	return nil
}

// grain is the approximate number of operations in one block of parallel work. Smaller kernels run on one thread.
const grain = 1 << 15

// forRows invokes the callback for each i in [0, n), in parallel if the work is large enough. The cost parameter
// estimates the operations per invocation. If the launch is stopped, the remaining rows are skipped.
func (o *call) forRows(n, cost int, do func(o *call, i int)) {
	o.n, o.size, o.each = n, max(1, grain/max(cost, 1)), do
	o.forBlocks((n+o.size-1)/o.size, func(o *call, b int) {
		for i := b * o.size; i < min(o.n, (b+1)*o.size); i++ {
			o.each(o, i)
		}
	})
}

// forSpans divides the n elements of an elementwise kernel into ranges and invokes the callback for each range. The
// cost parameter estimates the operations per element.
func (o *call) forSpans(n, cost int, do func(o *call, lo, hi int)) {
	o.n, o.size, o.span = n, ceilDiv(grain/cost, 64)*64, do // Whole vectors leave no remainder to plain Go.
	o.forBlocks((n+o.size-1)/o.size, func(o *call, b int) {
		o.span(o, b*o.size, min(o.n, (b+1)*o.size))
	})
}

// forBlocks invokes the callback for each block in [0, n), in parallel if there are several, and waits until all are
// done. If the command is being batched with others in a command group, forBlocks only queues the blocks, and the
// group runs them later.
func (o *call) forBlocks(n int, do func(o *call, b int)) {
	if o.group.collecting {
		o.group.add(n, do)
		return
	}
	if n > 1 && o.threads > 1 {
		o.pool.run(o, n, do)
		return
	}
	for b := range n {
		if stopped(o.stop) {
			return
		}
		do(o, b)
	}
}

// row returns row i of a dense tensor.
func row(w []uint32, i, n int) []uint32 { return w[i*n : (i+1)*n] }

func frow(w []uint32, i, n int) []float32 { return floats(row(w, i, n)) }

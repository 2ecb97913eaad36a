package tensor

import "idlemesh/gpu/kernel"

// TapeConfig configures a Tape.
type TapeConfig struct {
	// Device gets the few constants that some gradient rules need, when they are first used.
	Device kernel.Device
	// Kernels is the version of the kernel table that the device accepts. It affects the speed, but not the results.
	Kernels kernel.Version
	// Precision is the arithmetic of the projections and their gradients. The caller must check that the device has it.
	Precision kernel.Precision
	// MaxLength is the most tokens that a sequence can have.
	MaxLength int
	// Parameters holds all trainable tensors, and Gradients has their gradients at the same offsets. Every other tensor
	// on the device is frozen.
	Parameters, Gradients kernel.Buffer
}

// A Tape records a forward pass and derives its backward pass, which adds to the gradients of the parameters.
//
// Each operation gives a new value, which has no memory until Arena.Place assigns it. Gradients are added in the
// reverse order of the operations, so the bits of a result depend on neither placement nor recomputation.
type Tape struct {
	TapeConfig

	ops        Recorder
	values     []value
	operations []operation // see value.operation
	rules      []rule      // of the operations that the backward pass has yet to visit
	start      operation   // where the commands and values of the next operation begin
	backward   int         // index of the first command of the backward pass
	pending    []kernel.Command

	alloc     Allocator
	constants map[constantKey]Tensor
	tiles     []Tensor // see dequantizedTile
	maxFLOP   uint64   // limit of one command; tests lower it
}

// A value is a tensor that an operation has computed. Several views may refer to it.
type value struct {
	words     uint64
	operation int // index in Tape.operations, for a value of the forward pass
	// inPlace means that the command which computes the value may overwrite an input with it.
	inPlace bool

	needsGradient bool
	gradient      kernel.Operand // zero until something has contributed to it
	ownsGradient  bool           // no other value has the same gradient

	// A transient value is not kept for the backward pass, which computes it again as the value restored.
	transient bool
	restored  kernel.Buffer
	// A small value is never transient, because its operation costs far more than its memory.
	small bool
}

// An operation locates the commands of one call, and the values that they write.
type operation struct{ firstCommand, endCommand, firstValue, endValue int }

// A rule passes the gradients of an operation's results on to its inputs.
type rule func()

// valueOffset marks an operand as a view of a value. Its Buffer is then an index in Tape.values, counted from 1.
const valueOffset = 1 << 62

// NewTape returns an empty tape.
func NewTape(c TapeConfig) *Tape {
	return &Tape{
		TapeConfig: c, alloc: Allocator{Device: c.Device}, constants: map[constantKey]Tensor{}, maxFLOP: kernel.MaxFLOP,
	}
}

// Reset empties the tape for another pass.
func (t *Tape) Reset() {
	t.ops.Take()
	t.values, t.operations, t.rules = t.values[:0], t.operations[:0], t.rules[:0]
	t.start, t.backward = operation{}, 0
}

// valueOf returns the value that an operand is a view of, or nil if it is a view of device memory.
func (t *Tape) valueOf(o kernel.Operand) *value {
	if o.Offset < valueOffset {
		return nil
	}
	return &t.values[o.Buffer-1]
}

func (t *Tape) newValue(rows, cols int) Tensor {
	t.values = append(t.values, value{words: uint64(rows) * uint64(cols), operation: len(t.operations)})
	return Tensor{kernel.Operand{Buffer: kernel.Buffer(len(t.values)), Offset: valueOffset}, rows, cols}
}

// like returns a new value with the shape and the type of x.
func (t *Tape) like(x Tensor) Tensor { return t.newValue(x.Rows, x.Cols).As(x.Type) }

func (t *Tape) zerosLike(x Tensor) Tensor { return t.ops.Zero(t.like(x)) }

// detach makes the latest command, which would overwrite its input x, write to a new value instead. The two share their
// memory after all if nothing reads x later.
func (t *Tape) detach(x Tensor) Tensor {
	y := t.like(x)
	t.ops.last().Dst = y.Operand
	t.valueOf(y.Operand).inPlace = true
	return y
}

// finish ends an operation, which consists of everything that was recorded since the previous one.
func (t *Tape) finish() {
	op := t.start
	op.endCommand, op.endValue = len(t.ops.Commands), len(t.values)
	t.operations = append(t.operations, op)
	t.start = operation{firstCommand: op.endCommand, firstValue: op.endValue}
}

// derive ends an operation with the result y. If an input needs a gradient, the backward pass calls propagate with the
// gradient of y.
func (t *Tape) derive(y Tensor, needed bool, propagate func(grad Tensor)) Tensor {
	t.finish()
	if needed {
		t.valueOf(y.Operand).needsGradient = true
		t.rules = append(t.rules, func() {
			if grad := t.gradient(y); grad.Exists() {
				propagate(grad)
			}
		})
	}
	return y
}

// cheap marks the result of an elementwise operation whose rule reads all of its inputs. Since those are kept anyway,
// the backward pass can compute the result again at little cost.
func (t *Tape) cheap(y Tensor) Tensor {
	t.valueOf(y.Operand).transient = true
	return y
}

// Recompute implements activation checkpointing. It records some operations, such as a layer, and keeps only their
// result for the backward pass. The backward pass then repeats the operations whose results it needs.
func (t *Tape) Recompute(record func() Tensor) Tensor {
	first := len(t.values)
	y := record()
	for i := first; i < len(t.values); i++ {
		t.values[i].transient = !t.values[i].small
	}
	t.valueOf(y.Operand).transient = false
	return y
}

func (t *Tape) isParameter(x Tensor) bool {
	return x.Exists() && x.Buffer == t.Parameters && x.Offset < valueOffset
}

// needsGradient reports whether any of the tensors is a parameter, or depends on one.
func (t *Tape) needsGradient(tensors ...Tensor) bool {
	for _, x := range tensors {
		if v := t.valueOf(x.Operand); v != nil && v.needsGradient || t.isParameter(x) {
			return true
		}
	}
	return false
}

// gradient returns the gradient of a parameter, or that of a view of a value. The latter is absent if it is zero.
func (t *Tape) gradient(x Tensor) Tensor {
	if t.isParameter(x) {
		x.Buffer = t.Gradients
		return x
	}
	grad := Tensor{t.valueOf(x.Operand).gradient, x.Rows, x.Cols}
	grad.Offset += x.Offset - valueOffset
	return grad
}

// accumulate adds grad to the gradient of as many elements at the start of x, if x needs one.
func (t *Tape) accumulate(x, grad Tensor) {
	if !t.needsGradient(x) {
		return
	}
	x = x.Shaped(grad.Rows, grad.Cols)
	v := t.valueOf(x.Operand)
	switch {
	case v == nil:
		t.ops.Add(t.gradient(x), grad)
	case uint64(x.elements()) < v.words:
		t.ownGradient(x)
		t.ops.Add(t.gradient(x), grad)
	case v.gradient.Buffer == 0:
		v.gradient = grad.Operand
	default:
		t.setGradient(x, t.detach(t.ops.Add(t.gradient(x), grad)))
	}
}

// ownGradient gives the value that x is a part of a gradient that can be changed in place.
func (t *Tape) ownGradient(x Tensor) {
	v := *t.valueOf(x.Operand)
	if v.ownsGradient {
		return
	}
	own := t.newValue(int(v.words)/x.Cols, x.Cols)
	if v.gradient.Buffer == 0 {
		t.ops.Zero(own)
	} else {
		t.ops.Copy(own, Tensor{Operand: v.gradient})
	}
	t.setGradient(x, own)
}

// setGradient replaces the gradient of the value of x with a new value.
func (t *Tape) setGradient(x, grad Tensor) {
	v := t.valueOf(x.Operand)
	v.gradient, v.ownsGradient = grad.Operand, true
}

// Backward records the backward pass of all operations so far. A loss must have started it.
func (t *Tape) Backward() {
	t.backward = len(t.ops.Commands)
	t.applyRules(0)
	for _, tile := range t.tiles { // A snapshot omits memory that is zero.
		t.ops.Zero(tile)
	}
}

// applyRules applies the latest rules until only the given number is left.
func (t *Tape) applyRules(keep int) {
	for i := len(t.rules) - 1; i >= keep; i-- {
		first := len(t.ops.Commands)
		t.rules[i]()
		t.pending = append(t.pending[:0], t.ops.Commands[first:]...)
		t.ops.Commands = t.ops.Commands[:first]
		for j := range t.pending {
			t.emit(t.pending[j])
		}
	}
	t.rules = t.rules[:keep]
	t.finish()
}

func operands(c *kernel.Command) [4]*kernel.Operand {
	return [4]*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C}
}

// emit appends a command of the backward pass, after those that restore the transient values which it reads.
func (t *Tape) emit(c kernel.Command) {
	for _, o := range operands(&c) {
		if v := t.valueOf(*o); v != nil && v.transient {
			if v.restored == 0 {
				t.repeat(t.operations[v.operation])
			}
			o.Buffer = t.valueOf(*o).restored
		}
	}
	t.ops.Commands = append(t.ops.Commands, c)
}

// repeat records an operation of the forward pass again, with new values in place of its own.
func (t *Tape) repeat(op operation) {
	shift := kernel.Buffer(len(t.values) - op.firstValue)
	for i := op.firstValue; i < op.endValue; i++ {
		t.values = append(t.values, value{words: t.values[i].words, inPlace: t.values[i].inPlace})
		t.values[i].restored = kernel.Buffer(len(t.values))
	}
	for i := op.firstCommand; i < op.endCommand; i++ {
		c := t.ops.Commands[i]
		for _, o := range operands(&c) {
			if o.Offset >= valueOffset && int(o.Buffer) > op.firstValue {
				o.Buffer += shift
			}
		}
		t.emit(c)
	}
}

// A constantKey names a constant of a gradient rule, and the size for which it was made.
type constantKey struct {
	name string
	size int
}

// constant returns a row with the given elements, which it uploads only once.
func (t *Tape) constant(name string, size int, elements func() []float32) Tensor {
	key := constantKey{name, size}
	if _, ok := t.constants[key]; !ok {
		t.constants[key] = t.alloc.Vector(elements())
	}
	return t.constants[key]
}

// numbers returns a row with the numbers from 0 to n-1.
func (t *Tape) numbers(n int) Tensor {
	return t.constant("numbers", n, func() []float32 {
		numbers := make([]float32, n)
		for i := range numbers {
			numbers[i] = float32(i)
		}
		return numbers
	})
}

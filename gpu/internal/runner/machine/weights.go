package machine

import (
	"io"
	"math"
	"math/bits"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/proto"
	"idlemesh/gpu/kernel"
)

const (
	// heavyLen is the number of elements from which a weight is processed on the device.
	heavyLen = 1 << 12
	// directBytes is the size from which a weight bypasses the module's memory, if the device supports that.
	directBytes = 32 << 10
	stagingLen  = 1 << 17 // elements that pass through the module's memory at a time
	// maxLiterals bounds the buffers that hold scalar constants. A long-lived Store may see new constants without end.
	maxLiterals = 1 << 10
)

// A Weight is a tensor in a file. It is read when an operator first needs it.
type Weight struct {
	*proto.Tensor
	File io.ReaderAt
	Path string // of the file, for an InputDevice
	// IsStaged says that the device cannot load the file by itself, even if it is an InputDevice.
	IsStaged bool

	elements int // is zero unless the tensor's bytes are that many elements in Q8_0
}

// load returns the weight's elements in the module's memory.
func (w *Weight) load() *array.Array {
	stored := w.Load(w.File)
	if w.elements == 0 {
		return stored
	}
	a := array.New(array.Float32, w.elements)
	kernel.Q80.Expand(a.F, stored.Bytes())
	return a
}

// An InputDevice can load a range of a file by itself.
type InputDevice interface {
	FromInput(path string, offset, size uint64) (kernel.Buffer, error)
}

// Constant returns a value that lasts for the whole session.
func (m *Machine) Constant(a *array.Array) *Value {
	return newValue(a.Type, a.Shape, &storage{host: a, constant: true, heavy: a.Type.IsFloat() && a.Len() >= heavyLen})
}

// Literal returns a float32 constant without axes. Unlike a Scalar, it is uploaded only once in a session.
func (m *Machine) Literal(x float32) *Value {
	for _, v := range m.numbers {
		if math.Float32bits(v.store.host.F[0]) == math.Float32bits(x) {
			return v
		}
	}
	if m.store != nil && len(m.numbers) >= maxLiterals {
		return m.Scalar(array.Float32, float64(x))
	}
	v := m.Constant(&array.Array{Type: array.Float32, F: []float32{x}})
	v.store.refs = 1 // Folding must not free it.
	m.numbers = append(m.numbers, v)
	return v
}

// Iota returns the float32 constant with the numbers from 0 to n-1, which is uploaded once for each power of two.
func (m *Machine) Iota(n int) *Value {
	if m.iota == nil || m.iota.Len() < n {
		a := array.New(array.Float32, 1<<bits.Len(uint(n)))
		for i := range a.F {
			a.F[i] = float32(i)
		}
		m.iota = m.Constant(a)
		m.iota.store.refs = 1 // Folding must not free it.
	}
	return m.iota.Slice(0, 0, n, 1)
}

// Weight returns the constant that w describes.
func (m *Machine) Weight(w Weight) *Value {
	switch asFloat32 := m.KeepsHalves && isHalf(w.Type); {
	case w.Array != nil && asFloat32:
		return m.Constant(w.Array.Cast(array.Float32))
	case w.Array != nil:
		return m.Constant(w.Array)
	case asFloat32:
		return halfWeight(&w)
	}
	heavy := (w.Type.IsFloat() || canWiden(w.Type)) && array.Count(w.Shape) >= heavyLen
	return newValue(w.Type, w.Shape, &storage{weight: &w, constant: true, heavy: heavy})
}

// Unload frees the device memory of the large weights among some values, which may be nil. An operator that needs one
// loads it again.
func (m *Machine) Unload(values []*Value) {
	m.Trim() // The plans refer to the weights' buffers.
	for _, v := range values {
		if v == nil || !v.IsTensor() || v.store.weight == nil || !v.store.heavy {
			continue
		}
		s := v.store
		if s.block.buffer != 0 {
			m.freeBuffer(s.block.buffer)
			s.block = block{}
		}
		m.dropTransformed(s)
		m.dropTransposed(s)
	}
}

func (m *Machine) newBuffer(size uint64) block {
	b, err := m.device.Alloc(max(size, 4))
	abort.On(err)
	m.buffers = append(m.buffers, b)
	return block{buffer: b, size: size}
}

func (m *Machine) freeBuffer(b kernel.Buffer) {
	if m.folding { // Otherwise b is a staging buffer, which no queued command reads.
		m.flush()
	}
	m.device.Free(b)
	m.buffers = slices.DeleteFunc(m.buffers, func(x kernel.Buffer) bool { return x == b })
}

// loadWeight returns a new buffer with the weight as float32. Its commands bypass the trace, since they run only once.
func (m *Machine) loadWeight(w *Weight) block {
	n := array.Count(w.Shape)
	if w.Type == array.Float32 {
		return m.loadBytes(w, w.Size())
	}
	if w.elements != 0 {
		dst, raw := m.newBuffer(4*uint64(w.elements)), m.loadBytes(w, w.Size())
		m.decodeRow(dst.buffer, kernel.Operand{Buffer: raw.buffer, Type: kernel.Q80}, uint32(w.elements))
		m.freeBuffer(raw.buffer)
		return dst
	}
	dst, done := m.newBuffer(4*uint64(n)), 0
	if n >= heavyLen && canWiden(w.Type) {
		done = n / kernel.Block * kernel.Block
		raw := m.loadBytes(w, int64(done*w.Type.Size()))
		m.widen(dst.buffer, raw.buffer, w.Type, uint32(done))
		m.freeBuffer(raw.buffer)
	}
	for ; done < n; done += stagingLen {
		part := proto.Tensor{Type: w.Type, Shape: []int{min(stagingLen, n-done)},
			Offset: w.Offset + int64(done*w.Type.Size())}
		abort.On(m.device.Write(dst.buffer, 4*uint64(done), part.Load(w.File).Cast(array.Float32).Bytes()))
	}
	return dst
}

// loadBytes returns a new buffer with the first size bytes of a weight.
func (m *Machine) loadBytes(w *Weight, size int64) block {
	if d, ok := m.device.(InputDevice); ok && size >= directBytes && !w.IsStaged {
		b, err := d.FromInput(w.Path, uint64(w.Offset), uint64(size))
		abort.On(err)
		m.buffers = append(m.buffers, b)
		return block{buffer: b, size: uint64(size)}
	}
	b, staging := m.newBuffer(uint64(size)), make([]byte, min(size, 4*stagingLen))
	for at := int64(0); at < size; at += int64(len(staging)) {
		p := staging[:min(int64(len(staging)), size-at)]
		abort.On(proto.ReadAt(w.File, p, w.Offset+at))
		abort.On(m.device.Write(b.buffer, uint64(at), p))
	}
	return b
}

func canWiden(t array.Type) bool {
	return isHalf(t) || t == array.Int8 || t == array.Uint8
}

// widen converts n elements of a 16-bit floating-point or 8-bit integer type to float32 on the device.
func (m *Machine) widen(to, from kernel.Buffer, t array.Type, n uint32) {
	dst := kernel.Operand{Buffer: to}
	cast := func(t kernel.DType) kernel.Command {
		return kernel.Command{Op: kernel.Cast, Dst: dst, A: kernel.Operand{Buffer: from, Type: t}, M: 1, N: n}
	}
	switch t {
	case array.BFloat16:
		m.submit(cast(kernel.BF16))
	case array.Int8:
		m.submit(cast(kernel.I8))
	case array.Float16:
		m.decodeRow(to, kernel.Operand{Buffer: from, Type: kernel.F16}, n)
	case array.Uint8: // Kernels read only signed bytes, so 256 is added to the negative ones.
		carry := kernel.Operand{Buffer: m.newBuffer(4 * uint64(n)).buffer}
		unary := func(from kernel.Operand, f kernel.Function, p, q float32) kernel.Command {
			return kernel.Command{Op: kernel.Unary, Dst: carry, A: from, M: 1, N: n, Params: params(f, p, q)}
		}
		m.submit(cast(kernel.I8), unary(dst, kernel.Clip, -1, 0), unary(carry, kernel.LeakyReLU, -256, 0),
			kernel.Command{Op: kernel.Add, Dst: dst, A: dst, B: carry, M: 1, N: n})
		m.freeBuffer(carry.Buffer)
	}
}

// decodeRow converts n elements of a type that only get_rows reads. It fetches them as row zero of a table.
func (m *Machine) decodeRow(to kernel.Buffer, from kernel.Operand, n uint32) {
	zero := m.newBuffer(4).buffer
	m.submit(kernel.Command{Op: kernel.GetRows, Dst: kernel.Operand{Buffer: to}, A: from,
		B: kernel.Operand{Buffer: zero, Type: kernel.I32}, M: 1, N: n, K: 1})
	m.freeBuffer(zero)
}

package llm

import (
	"encoding/binary"
	"fmt"
	"io"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
)

const (
	llama2cMagic     = 0x616b3432 // first word of checkpoints from version 1 on
	legacyHeaderSize = 7 * 4
	headerSize       = 256
)

// Load reads a llama2.c checkpoint of size bytes and copies it to the device. The steps parameter is the capacity of
// the KV cache in tokens, capped at the model's context length. Zero means the full context.
func Load(dev kernel.Device, r io.Reader, size int64, steps int) (*Model, error) {
	m, l, _, err := newLlama2cModel(dev, r, size, steps)
	if err != nil {
		return nil, err
	}
	return m, m.upload(r, l)
}

// loadLlama2c is like Load, but reads the checkpoint from a job input. It copies float32 weights directly from the
// input to the device.
func loadLlama2c(dev InputDevice, path string, r *io.SectionReader, steps int) (*Model, error) {
	m, l, header, err := newLlama2cModel(dev, r, r.Size(), steps)
	if err != nil {
		return nil, err
	}
	if m.Group > 0 {
		return m, m.upload(r, l)
	}
	buffer, err := dev.FromInput(path, uint64(header), l.deviceSize)
	if err != nil {
		return nil, fmt.Errorf("model: %w", err)
	}
	m.bindWeights(buffer, l)
	return m, nil
}

// newLlama2cModel reads the header and allocates a model without weights. It also returns the size of the header.
func newLlama2cModel(dev kernel.Device, r io.Reader, size int64, steps int) (*Model, layout, int64, error) {
	c, header, err := readHeader(r)
	if err != nil {
		return nil, layout{}, 0, err
	}
	l := c.layout()
	if size < header || uint64(size-header) < l.fileSize {
		return nil, l, 0, fmt.Errorf("model: %w: the header declares %d bytes of weights, but only %d bytes follow it",
			ErrFormat, l.fileSize, max(size-header, 0))
	}
	m, err := newModel(dev, arch.Llama(arch.Config(c)), steps, 0)
	return m, l, header, err
}

// readHeader returns the hyperparameters of a checkpoint and the size of its header.
func readHeader(r io.Reader) (Config, int64, error) {
	var h [7]int32
	if err := binary.Read(r, binary.LittleEndian, &h); err != nil {
		return Config{}, 0, fmt.Errorf("model: %w: header: %v", ErrFormat, err)
	}
	if uint32(h[0]) == llama2cMagic {
		return readVersionedHeader(r, h)
	}
	c := Config{
		Dim: int(h[0]), Hidden: int(h[1]), Layers: int(h[2]), Heads: int(h[3]), KVHeads: int(h[4]),
		Vocab: int(h[5]), Context: int(h[6]), Shared: h[5] > 0,
	}.withLlama2Defaults()
	if !c.Shared {
		c.Vocab = -c.Vocab
	}
	return c, legacyHeaderSize, arch.Config(c).Validate()
}

// readVersionedHeader reads the rest of a header of version 1 or 2, whose first words are h.
func readVersionedHeader(r io.Reader, h [7]int32) (Config, int64, error) {
	var rest struct {
		Vocab, Context int32
		Shared         uint8
		Group          int32
		_              [headerSize - 41]byte
	}
	if err := binary.Read(r, binary.LittleEndian, &rest); err != nil {
		return Config{}, 0, fmt.Errorf("model: %w: header: %v", ErrFormat, err)
	}
	c := Config{
		Dim: int(h[2]), Hidden: int(h[3]), Layers: int(h[4]), Heads: int(h[5]), KVHeads: int(h[6]),
		Vocab: int(rest.Vocab), Context: int(rest.Context), Shared: rest.Shared != 0, Version: int(h[1]),
	}.withLlama2Defaults()
	if c.Version != 1 && c.Version != 2 {
		return Config{}, 0, fmt.Errorf("model: %w: version %d, want 0, 1 or 2", ErrFormat, c.Version)
	}
	if err := arch.Config(c).Validate(); err != nil || c.Version == 1 {
		return c, headerSize, err
	}
	c.Group = int(rest.Group)
	if c.Group <= 0 || c.Group%kernel.Block != 0 || c.Dim%c.Group != 0 || c.Hidden%kernel.Block != 0 {
		return Config{}, 0,
			fmt.Errorf("model: %w: the quantisation group size %d is incompatible with blocks of %d and rows of %d and %d; "+
				"export the model with a group size of 32", ErrFormat, c.Group, kernel.Block, c.Dim, c.Hidden)
	}
	return c, headerSize, nil
}

// withLlama2Defaults fills in the hyperparameters that a llama2.c checkpoint does not store.
func (c Config) withLlama2Defaults() Config {
	c.Epsilon, c.Base = 1e-5, 10000
	if c.Heads > 0 && c.Dim%c.Heads == 0 {
		c.Head = c.Dim / c.Heads
	}
	return c
}

// A layout gives the byte offset of each weight in the device buffer. Each kind of weight is stored contiguously for
// all layers, and float32 weights have the same layout as in the file.
type layout struct {
	embedding, attnNorm, q, k, v, out, ffnNorm, gate, down, up, outputNorm, lmHead uint64

	deviceSize uint64
	fileSize   uint64 // excluding the header
	tensors    []storedTensor
}

// A storedTensor is one tensor of a checkpoint, in file order.
type storedTensor struct {
	offset, elements uint64
	quantized        bool
}

func (c Config) layout() layout {
	var l layout
	add := func(copies int, quantized bool, rows, cols int) uint64 {
		start, n := l.deviceSize, uint64(rows)*uint64(cols)
		for range copies {
			l.tensors = append(l.tensors, storedTensor{offset: l.deviceSize, elements: n, quantized: quantized})
			if quantized {
				l.deviceSize += n / kernel.Block * uint64(4*kernel.Q8.BlockWords())
				l.fileSize += n + 4*n/uint64(c.Group)
			} else {
				l.deviceSize += 4 * n
				l.fileSize += 4 * n
			}
		}
		return start
	}
	q8 := c.Version == 2
	if c.Version == 0 {
		l.embedding = add(1, q8, c.Vocab, c.Dim)
	}
	l.attnNorm = add(1, false, c.Layers, c.Dim)
	if c.Version > 0 {
		l.ffnNorm = add(1, false, c.Layers, c.Dim)
		l.outputNorm = add(1, false, 1, c.Dim)
		l.embedding = add(1, q8, c.Vocab, c.Dim)
	}
	l.q = add(c.Layers, q8, c.Dim, c.Dim)
	l.k = add(c.Layers, q8, c.kvDim(), c.Dim)
	l.v = add(c.Layers, q8, c.kvDim(), c.Dim)
	l.out = add(c.Layers, q8, c.Dim, c.Dim)
	if c.Version == 0 {
		l.ffnNorm = add(1, false, c.Layers, c.Dim)
	}
	l.gate = add(c.Layers, q8, c.Hidden, c.Dim)
	l.down = add(c.Layers, q8, c.Dim, c.Hidden)
	l.up = add(c.Layers, q8, c.Hidden, c.Dim)
	if c.Version == 0 {
		l.outputNorm = add(1, false, 1, c.Dim)
		add(1, false, c.Context, c.Dim/c.Heads) // The precomputed RoPE tables are not used.
	}
	l.lmHead = l.embedding
	if !c.Shared {
		l.lmHead = add(1, q8, c.Vocab, c.Dim)
	}
	return l
}

// bindWeights points the model's weights into the buffer b.
func (m *Model) bindWeights(b kernel.Buffer, l layout) {
	norm := func(offset uint64, layer int) tensor.Tensor {
		return tensor.Tensor{Operand: kernel.Operand{Buffer: b, Offset: offset}, Cols: m.Dim}.Row(layer)
	}
	matrix := func(name string, offset uint64, layer, out, in int) arch.Linear {
		all := tensor.Tensor{Operand: kernel.Operand{Buffer: b, Offset: offset}, Cols: in}
		if m.Group > 0 {
			all.Type = kernel.Q8
		}
		return arch.Linear{Weight: all.Slice(layer*out, out), Source: arch.Source{Name: name + ".weight", Rows: out}}
	}
	m.weights = arch.Weights{
		OutputNorm: norm(l.outputNorm, 0),
		Embedding:  matrix("token_embd", l.embedding, 0, m.Vocab, m.Dim).Weight,
		LMHead:     matrix("output", l.lmHead, 0, m.Vocab, m.Dim),
	}
	for i := range m.Layers {
		p := fmt.Sprintf("blk.%d.", i)
		m.weights.Layers = append(m.weights.Layers, arch.Layer{
			AttnNorm: norm(l.attnNorm, i),
			Q:        matrix(p+"attn_q", l.q, i, m.Dim, m.Dim),
			K:        matrix(p+"attn_k", l.k, i, m.kvDim(), m.Dim),
			V:        matrix(p+"attn_v", l.v, i, m.kvDim(), m.Dim),
			Out:      matrix(p+"attn_output", l.out, i, m.Dim, m.Dim),
			FFNNorm:  norm(l.ffnNorm, i),
			FeedForward: arch.FeedForward{
				Gate: matrix(p+"ffn_gate", l.gate, i, m.Hidden, m.Dim),
				Up:   matrix(p+"ffn_up", l.up, i, m.Hidden, m.Dim),
				Down: matrix(p+"ffn_down", l.down, i, m.Dim, m.Hidden),
			},
		})
	}
}

// upload streams the weights from r to the device.
func (m *Model) upload(r io.Reader, l layout) error {
	buffer, err := m.dev.Alloc(l.deviceSize)
	if err != nil {
		return fmt.Errorf("model: %w", err)
	}
	for _, t := range l.tensors {
		if t.quantized {
			err = m.uploadQ8(r, buffer, t)
		} else {
			err = m.uploadFloats(r, buffer, t)
		}
		if err != nil {
			return fmt.Errorf("model: weights at byte %d: %w", t.offset, err)
		}
	}
	m.bindWeights(buffer, l)
	return nil
}

func (m *Model) uploadFloats(r io.Reader, buffer kernel.Buffer, t storedTensor) error {
	size := 4 * t.elements
	chunk := make([]byte, min(size, 1<<20))
	for off := uint64(0); off < size; {
		p := chunk[:min(uint64(len(chunk)), size-off)]
		if _, err := io.ReadFull(r, p); err != nil {
			return err
		}
		if err := m.dev.Write(buffer, t.offset+off, p); err != nil {
			return err
		}
		off += uint64(len(p))
	}
	return nil
}

// uploadQ8 interleaves the int8 values of a tensor with their scales. The file stores all the values first and then
// all the scales.
func (m *Model) uploadQ8(r io.Reader, buffer kernel.Buffer, t storedTensor) error {
	values, scales := make([]byte, t.elements), make([]byte, 4*t.elements/uint64(m.Group))
	for _, p := range [][]byte{values, scales} {
		if _, err := io.ReadFull(r, p); err != nil {
			return err
		}
	}
	const blockSize = 4 + kernel.Block
	blocks := make([]byte, 0, 1<<13*blockSize)
	off := t.offset
	for i := 0; i < len(values); i += kernel.Block {
		blocks = append(append(blocks, scales[i/m.Group*4:][:4]...), values[i:i+kernel.Block]...)
		if len(blocks) == cap(blocks) || i+kernel.Block == len(values) {
			if err := m.dev.Write(buffer, off, blocks); err != nil {
				return err
			}
			off += uint64(len(blocks))
			blocks = blocks[:0]
		}
	}
	return nil
}

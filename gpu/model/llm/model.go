// Package llm runs language models on a device: those in GGUF files of the families llama,
// gemma2, gemma3, phi3, qwen2 and qwen3, and those of llama2.c, of numbers (versions 0 and 1) and of bytes (2).
// Weights and cache live there, and each token is one list of commands.
//
// A Model is for one goroutine.
package llm

import (
	"encoding/binary"
	"fmt"
	"io"
	"io/fs"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/tokenizer"
)

// A Device is where a model lives; guest.Device is one.
type Device interface {
	Alloc(size uint64) (kernel.Buffer, error)
	Write(b kernel.Buffer, off uint64, p []byte) error
	Read(b kernel.Buffer, off uint64, p []byte) error
	Submit(cmds []kernel.Command) (kernel.Event, error)
}

// ErrFormat is wrapped by errors about files that are not what they should be.
var ErrFormat = gguf.ErrFormat

// A Config is what the header of a model file says.
type Config struct {
	// Head is the width of one of Heads heads.
	Dim, Hidden, Layers, Heads, KVHeads, Head, Vocab, Context int
	// Epsilon keeps norms from dividing by zero, and Base sets how fast positions turn.
	Epsilon, Base float64
	// Halves says that the halves of a head turn against each other, and not neighbours.
	Halves bool
	// Shared says that the classifier's weights are those of the embedding.
	Shared bool
	// Version is that of llama2.c's format.
	Version int
	// Group is how many weights share a scale in version 2, else 0.
	Group int
}

const (
	magic      = 0x616b3432 // begins files from version 1 on
	oldHeader  = 7 * 4
	longHeader = 256
)

// readConfig reads the header and returns its size too.
func readConfig(r io.Reader) (Config, int64, error) {
	var h [7]int32
	if err := binary.Read(r, binary.LittleEndian, &h); err != nil {
		return Config{}, 0, fmt.Errorf("model: %w: header: %v", ErrFormat, err)
	}
	if uint32(h[0]) == magic {
		return readLongConfig(r, h)
	}
	c := Config{Dim: int(h[0]), Hidden: int(h[1]), Layers: int(h[2]), Heads: int(h[3]), KVHeads: int(h[4]), Vocab: int(h[5]), Context: int(h[6]), Shared: h[5] > 0}
	if !c.Shared {
		c.Vocab = -c.Vocab
	}
	return c.llama2c(), oldHeader, c.llama2c().check()
}

// readLongConfig reads on in a header whose first words are h.
func readLongConfig(r io.Reader, h [7]int32) (Config, int64, error) {
	var rest struct {
		Vocab, Context int32
		Shared         uint8
		Group          int32
		_              [longHeader - 41]byte
	}
	if err := binary.Read(r, binary.LittleEndian, &rest); err != nil {
		return Config{}, 0, fmt.Errorf("model: %w: header: %v", ErrFormat, err)
	}
	c := Config{Dim: int(h[2]), Hidden: int(h[3]), Layers: int(h[4]), Heads: int(h[5]), KVHeads: int(h[6]),
		Vocab: int(rest.Vocab), Context: int(rest.Context), Shared: rest.Shared != 0, Version: int(h[1])}
	if c.Version != 1 && c.Version != 2 {
		return Config{}, 0, fmt.Errorf("model: %w: version %d, want 0, 1 or 2", ErrFormat, c.Version)
	}
	c = c.llama2c()
	if err := c.check(); err != nil || c.Version == 1 {
		return c, longHeader, err
	}
	c.Group = int(rest.Group)
	if c.Group <= 0 || c.Group%kernel.Block != 0 || c.Dim%c.Group != 0 || c.Hidden%kernel.Block != 0 || c.Dim*c.Hidden%c.Group != 0 {
		return Config{}, 0, fmt.Errorf("model: %w: groups of %d do not fit blocks of %d and rows of %d and %d: export it with groups of 32",
			ErrFormat, c.Group, kernel.Block, c.Dim, c.Hidden)
	}
	return c, longHeader, nil
}

// llama2c fills in what those files do not say.
func (c Config) llama2c() Config {
	c.Epsilon, c.Base = 1e-5, 10000
	if c.Heads > 0 && c.Dim%c.Heads == 0 {
		c.Head = c.Dim / c.Heads
	}
	return c
}

func (c Config) check() error {
	for _, v := range [...]int{c.Dim, c.Hidden, c.Layers, c.Heads, c.KVHeads, c.Head, c.Vocab, c.Context} {
		if v <= 0 || v > 1<<20 {
			return fmt.Errorf("model: %w: a size in its header is %d: %+v", ErrFormat, v, c)
		}
	}
	if c.Layers > 1<<12 {
		return fmt.Errorf("model: %w: %d layers", ErrFormat, c.Layers)
	}
	if c.Head%2 != 0 || c.Heads*c.Head > 1<<20 || c.Heads%c.KVHeads != 0 {
		return fmt.Errorf("model: %w: %d heads of %d elements, %d in the cache", ErrFormat, c.Heads, c.Head, c.KVHeads)
	}
	return nil
}

// width returns the elements of one row of the cache.
func (c Config) width() int { return c.Head * c.KVHeads }

// A Model is on a device, with a cache for the tokens it has seen.
type Model struct {
	Config
	// Tokenizer is the file's own, nil where it has none.
	Tokenizer *tokenizer.Tokenizer

	design
	dev             Device
	embedding, norm kernel.Operand
	classifier      matrix
	layers          []layer
	buf             scratch
	rows            int // of the cache, for each layer
	batch           int // tokens at once
	pos             int // tokens seen
	cmds            []kernel.Command
	order           uint16             // flags of products with weights of 16 bits
	single          [][]kernel.Command // the lists of the last token, where it came alone
	wrote           int32              // the token that was chosen last
}

// Load reads a model of llama2.c of size bytes and puts it on the device in pieces, with a
// cache for steps tokens (at most the model's context; zero means that).
func Load(dev Device, r io.Reader, size int64, steps int) (*Model, error) {
	m, l, _, err := begin(dev, r, size, steps)
	if err != nil {
		return nil, err
	}
	return m, m.upload(r, l)
}

// An InputDevice can take a model's numbers by themselves from an input.
type InputDevice interface {
	Device
	FromInput(path string, off, size uint64) (kernel.Buffer, error)
}

// LoadInput is Open for a model in one file, which r reads.
func LoadInput(dev InputDevice, path string, r *io.SectionReader, steps int) (*Model, error) {
	return Open(dev, path, func(part string) (*io.SectionReader, error) {
		if part != path {
			return nil, fs.ErrNotExist
		}
		return r, nil
	}, steps)
}

// Open loads the input at path, in any of the formats. Weights, but for the bytes of llama2.c, do not
// pass the module, and the next run finds them on the device.
func Open(dev InputDevice, path string, open Opener, steps int) (*Model, error) {
	r, err := open(path)
	if err != nil {
		return nil, err
	}
	var first [4]byte
	if _, err := r.ReadAt(first[:], 0); err == nil && gguf.Is(first[:]) {
		return loadGGUF(dev, path, open, steps, 0)
	}
	m, l, header, err := begin(dev, r, r.Size(), steps)
	if err != nil {
		return nil, err
	}
	if m.Group > 0 {
		return m, m.upload(r, l)
	}
	weights, err := dev.FromInput(path, uint64(header), l.end)
	if err != nil {
		return nil, fmt.Errorf("model: %w", err)
	}
	m.place(weights, l)
	return m, nil
}

// begin reads the header of a model of llama2.c, and takes room for all but its weights.
func begin(dev Device, r io.Reader, size int64, steps int) (*Model, layout, int64, error) {
	c, header, err := readConfig(r)
	if err != nil {
		return nil, layout{}, 0, err
	}
	l := c.layout()
	if size < header || uint64(size-header) < l.file {
		return nil, l, 0, fmt.Errorf("model: %w: its header asks for %d bytes of weights, the file has %d", ErrFormat, l.file, size)
	}
	m, err := newModel(dev, c, design{}, steps, 0)
	return m, l, header, err
}

// upload puts the weights on the device as r gives them.
func (m *Model) upload(r io.Reader, l layout) error {
	weights, err := m.dev.Alloc(l.end)
	if err != nil {
		return fmt.Errorf("model: %w", err)
	}
	for _, t := range l.tensors {
		if t.blocks {
			err = m.uploadBlocks(r, weights, t)
		} else {
			err = m.uploadNumbers(r, weights, t)
		}
		if err != nil {
			return fmt.Errorf("model: weights at byte %d: %w", t.start, err)
		}
	}
	m.place(weights, l)
	return nil
}

// uploadNumbers copies a tensor in pieces.
func (m *Model) uploadNumbers(r io.Reader, weights kernel.Buffer, t tensor) error {
	size := 4 * t.n
	piece := make([]byte, min(size, 1<<20))
	for off := uint64(0); off < size; {
		p := piece[:min(uint64(len(piece)), size-off)]
		if _, err := io.ReadFull(r, p); err != nil {
			return err
		}
		if err := m.dev.Write(weights, t.start+off, p); err != nil {
			return err
		}
		off += uint64(len(p))
	}
	return nil
}

// uploadBlocks joins bytes and the scales behind them.
func (m *Model) uploadBlocks(r io.Reader, weights kernel.Buffer, t tensor) error {
	ints, scales := make([]byte, t.n), make([]byte, 4*t.n/uint64(m.Group))
	for _, p := range [][]byte{ints, scales} {
		if _, err := io.ReadFull(r, p); err != nil {
			return err
		}
	}
	const size = 4 + kernel.Block
	blocks := make([]byte, 0, 1<<13*size)
	off := t.start
	for i := 0; i < len(ints); i += kernel.Block {
		blocks = append(append(blocks, scales[i/m.Group*4:][:4]...), ints[i:i+kernel.Block]...)
		if len(blocks) == cap(blocks) || i+kernel.Block == len(ints) {
			if err := m.dev.Write(weights, off, blocks); err != nil {
				return err
			}
			off += uint64(len(blocks))
			blocks = blocks[:0]
		}
	}
	return nil
}

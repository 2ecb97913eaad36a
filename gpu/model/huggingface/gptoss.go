package huggingface

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/arch"
)

// clampSettings holds the keys of config.json for a family with arch.Family.ClampedExperts, which is gpt-oss.
type clampSettings struct {
	Alpha float64 `json:"swiglu_alpha"`
	Limit float64 `json:"swiglu_limit"`
}

// resolveClamped completes and checks the settings of gpt-oss, whose intermediate_size is the width of an expert.
func (c *config) resolveClamped() error {
	if !c.family.ClampedExperts {
		return nil
	}
	c.ExpertHidden = c.Hidden
	switch {
	case c.Alpha != arch.SwiGLUAlpha || c.Limit != arch.SwiGLULimit:
		return fmt.Errorf("swiglu_alpha and swiglu_limit must be %v and %v", arch.SwiGLUAlpha, arch.SwiGLULimit)
	case c.RoPE.empty() && c.Scaling.empty(): // Versions of transformers differ in what they then assume.
		return errors.New("rope_scaling or rope_parameters is required")
	}
	return nil
}

// maxExpertBytes bounds the one expert that is in memory during a conversion. Those of gpt-oss have 33 MB in BF16.
const maxExpertBytes = 1 << 27

// An expertRows writes some rows of one expert to dst, in GGUF's layout. A row belongs to one output of the projection.
// The rows are those with the indexes first, first+step and so on.
type expertRows func(dst []byte, expert, first, step int64) error

// addClampedExperts converts a tensor of gpt-oss that holds all experts of a layer. The suffix of the name says whether
// it has floating-point weights, MXFP4 blocks, their scales or biases. The gate and up projections are stored as one
// tensor with alternating rows, and become two tensors.
func (t *translator) addClampedExperts(name string, s source) error {
	kind := path.Ext(name)
	if kind == ".scales" { // The scales are read together with their blocks.
		return nil
	}
	stem := strings.TrimSuffix(name, kind)
	projections, inputs, outputs := []string{"down"}, uint64(t.Hidden), uint64(t.Dim)
	if strings.HasSuffix(stem, "gate_up_exps") {
		projections, inputs, outputs = []string{"gate", "up"}, uint64(t.Dim), uint64(t.Hidden)
	}
	experts, storedRows := uint64(t.Experts), outputs*uint64(len(projections))

	// Shapes list the innermost dimension first. These defaults are for floating-point weights.
	storedShape := []uint64{storedRows, inputs, experts}
	shape := []uint64{inputs, outputs, experts}
	suffix := "_exps.weight"
	readRows := expertRows(s.transposed)
	size := s.Size
	switch kind {
	case ".bias":
		storedShape = []uint64{storedRows, experts}
		shape = []uint64{outputs, experts}
		suffix = "_exps.bias"
	case ".blocks":
		scales := t.sources[stem+".scales"][0]
		scalesShape := []uint64{inputs / kernel.Block, storedRows, experts}
		if inputs%kernel.Block != 0 || !slices.Equal(scales.Shape, scalesShape) {
			return fmt.Errorf("its scales have shape %d, want %d", scales.Shape, scalesShape)
		}
		storedShape = append([]uint64{mxfp4CodeBytes}, scalesShape...)
		readRows = mxfp4Rows(s, scales)
		size += scales.Size
		s.Type = gguf.MXFP4
	}
	if !slices.Equal(s.Shape, storedShape) {
		return fmt.Errorf("it has shape %d, want %d", s.Shape, storedShape)
	}
	expertBytes := size / experts
	if expertBytes > maxExpertBytes {
		return fmt.Errorf("an expert exceeds the limit of %d MiB", maxExpertBytes>>20)
	}

	layer, step := strings.TrimSuffix(stem, path.Ext(stem)), int64(len(projections))
	for first, projection := range projections {
		t.file.AddApart(layer+".ffn_"+projection+suffix, s.Type, shape, &computedReader{
			size:    int64(expertBytes) / step,
			count:   t.Experts,
			compute: func(dst []byte, expert int64) error { return readRows(dst, expert, int64(first), step) },
		})
	}
	return nil
}

// expert reads the part of a tensor that has the given outermost index.
func (s source) expert(i int64) ([]byte, error) {
	b := make([]byte, s.Size/s.Shape[len(s.Shape)-1])
	_, err := io.ReadFull(io.NewSectionReader(s.data, i*int64(len(b)), int64(len(b))), b)
	return b, err
}

// transposed is the expertRows of a tensor that stores each output as a column, where GGUF has a row.
func (s source) transposed(dst []byte, expert, first, step int64) error {
	matrix, err := s.expert(expert)
	elementBytes, outputs := int64(s.Size/s.Elements()), int64(s.Shape[0])
	for output := first; output < outputs; output += step {
		for at := output * elementBytes; at < int64(len(matrix)); at += outputs * elementBytes {
			n := copy(dst, matrix[at:at+elementBytes])
			dst = dst[n:]
		}
	}
	return err
}

// mxfp4CodeBytes is the size of the 4-bit codes of one MXFP4 block.
const mxfp4CodeBytes = kernel.Block / 2

// mxfp4Rows returns the expertRows of MXFP4 weights. A checkpoint stores the codes and the exponents of the blocks in
// two tensors, whereas a block of GGUF is its exponent followed by its codes.
func mxfp4Rows(blocks, scales source) expertRows {
	return func(dst []byte, expert, first, step int64) error {
		codes, errCodes := blocks.expert(expert)
		exponents, errExponents := scales.expert(expert)
		blocksPerRow := int64(scales.Shape[0])
		for block, exponent := range exponents {
			if row := int64(block) / blocksPerRow; row%step != first {
				continue
			}
			dst[0] = exponent
			reorderCodes(dst[1:], codes[block*mxfp4CodeBytes:])
			dst = dst[1+mxfp4CodeBytes:]
		}
		return cmp.Or(errCodes, errExponents)
	}
}

// reorderCodes converts the codes of one block. Byte j of a checkpoint holds the elements 2j and 2j+1, and byte j of
// GGUF the elements j and j+16. In both, the first of the two is the low nibble.
func reorderCodes(dst, codes []byte) {
	const half = mxfp4CodeBytes / 2
	for j := range half {
		low, high := codes[j], codes[half+j]
		dst[2*j] = low&0x0f | high<<4
		dst[2*j+1] = low>>4 | high&0xf0
	}
}

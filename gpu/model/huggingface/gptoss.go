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

// An expertRows reads rows first, first+step and so on of one expert into dst, in GGUF's layout.
type expertRows func(dst []byte, expert, first, step int64) error

// addClampedExperts converts a tensor that holds all experts of a layer. Their gate and up projections alternate by
// row.
func (t *translator) addClampedExperts(name string, s source) error {
	stem, parts := strings.TrimSuffix(name, path.Ext(name)), []string{"down"}
	in, out, experts := uint64(t.Hidden), uint64(t.Dim), uint64(t.Experts)
	if strings.HasSuffix(stem, "gate_up_exps") {
		in, out, parts = out, in, []string{"gate", "up"}
	}
	rows := out * uint64(len(parts))
	read, size, suffix := expertRows(s.transposed), s.Size, "_exps.weight"
	want, shape := []uint64{rows, in, experts}, []uint64{in, out, experts}
	switch path.Ext(name) {
	case ".scales": // They are read with their blocks.
		return nil
	case ".bias":
		want, shape, suffix = []uint64{rows, experts}, shape[1:], "_exps.bias"
	case ".blocks":
		scales := t.sources[stem+".scales"][0]
		want = []uint64{kernel.Block / 2, in / kernel.Block, rows, experts}
		if in%kernel.Block != 0 || !slices.Equal(scales.Shape, want[1:]) {
			return fmt.Errorf("its scales have shape %d, want %d", scales.Shape, want[1:])
		}
		s.Type, read, size = gguf.MXFP4, mxfp4Rows(s, scales), size+scales.Size
	}
	if !slices.Equal(s.Shape, want) {
		return fmt.Errorf("it has shape %d, want %d", s.Shape, want)
	} else if size/experts > maxExpertBytes {
		return fmt.Errorf("an expert exceeds the limit of %d MiB", maxExpertBytes>>20)
	}
	step := int64(len(parts))
	for i, part := range parts {
		t.file.AddApart(strings.TrimSuffix(stem, path.Ext(stem))+".ffn_"+part+suffix, s.Type, shape, &computedReader{
			size: int64(size/experts) / step, count: t.Experts,
			compute: func(dst []byte, expert int64) error { return read(dst, expert, int64(i), step) },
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

// transposed is the expertRows of a tensor that has a column for each output.
func (s source) transposed(dst []byte, expert, first, step int64) error {
	b, err := s.expert(expert)
	element, outputs := int64(s.Size/s.Elements()), int64(s.Shape[0])
	for output := first; output < outputs; output += step {
		for at := output * element; at < int64(len(b)); at += outputs * element {
			dst = dst[copy(dst, b[at:at+element]):]
		}
	}
	return err
}

// mxfp4Rows joins blocks with their scales. A byte of a stored block has two adjacent elements, whereas in GGUF they
// are half a block apart.
func mxfp4Rows(blocks, scales source) expertRows {
	const half = kernel.Block / 2
	return func(dst []byte, expert, first, step int64) error {
		codes, errCodes := blocks.expert(expert)
		exponents, errExponents := scales.expert(expert)
		for i, exponent := range exponents {
			if row := int64(i) / int64(scales.Shape[0]); row%step != first {
				continue
			}
			for j := range half / 2 {
				low, high := codes[half*i+j], codes[half*i+half/2+j]
				dst[1+2*j], dst[2+2*j] = low&15|high<<4, low>>4|high&0xf0
			}
			dst[0], dst = exponent, dst[1+half:]
		}
		return cmp.Or(errCodes, errExponents)
	}
}

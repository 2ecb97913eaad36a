package llm

import (
	"cmp"
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/imageproc"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
	"idlemesh/gpu/model/internal/vision"
)

// imageInput holds what a Batch needs for images. It is zero for a model that takes only text.
type imageInput struct {
	*vision.Config
	tower *vision.Tower   // only in the head stage
	mrope tensor.GridRoPE // only for Qwen

	pending    [][]kernel.Command // what remains of the view that the tower is encoding
	embeddings tensor.Tensor
}

// ImageRows describes a Chunk whose tokens all belong to one view of an image. If the model's images are Bidirectional,
// the chunk must reach the end of the view.
type ImageRows struct {
	First      int    // index of the chunk's first token within the view
	Width      int    // tokens in a row of the view
	Embeddings []byte // a float32 row for each token of the chunk; only the head stage needs them
}

// loadImageInput also makes the passes of s large enough for images.
func loadImageInput(ld *tensor.Loader, s *arch.Spec, context int, head bool) (in imageInput, err error) {
	if in.Config, err = vision.Read(ld.File, context); in.Config == nil {
		return in, err
	}
	alloc := &tensor.Allocator{Device: ld.Device}
	if in.Kind == vision.Qwen35 {
		in.mrope = s.GlobalRoPE.Interleaved(alloc, in.Sections)
	}
	if in.Bidirectional {
		s.MinPass = in.Processor.MaxTokens()
	}
	if head {
		in.tower, err = vision.Load(in.Config, ld, s.Dim)
	}
	if err = cmp.Or(err, alloc.Err); err != nil {
		return in, fmt.Errorf("model: %w", err)
	}
	return in, nil
}

// Vision describes the model's vision tower. It is nil if the model takes only text.
func (b *Batch) Vision() *vision.Config { return b.images.Config }

// StartView gives the tower a view of an imageproc.Plan to encode, and abandons any earlier one.
func (b *Batch) StartView(view imageproc.Image) {
	cmds, embeddings, err := b.images.tower.Record(view)
	b.images.pending, b.images.embeddings = tensor.Split(cmds), embeddings
	b.keepError(err)
}

// ContinueView runs one command list of the tower, so that passes of other sequences can run between two. After the
// last, it returns a float32 row for each token of the view.
func (b *Batch) ContinueView() (embeddings []byte) {
	in := &b.images
	b.ops.Commands, in.pending = append(b.ops.Commands, in.pending[0]...), in.pending[1:]
	read[float32](b, in.embeddings.Shaped(1, 1)) // Without this wait, lists would pile up before the next pass.
	if len(in.pending) == 0 {
		embeddings = make([]byte, 4*in.embeddings.Rows*b.Dim)
		b.keepError(b.dev.Read(in.embeddings.Buffer, 0, embeddings))
	}
	return embeddings
}

// embedImages replaces the rows of x that belong to images, and returns x.
func (b *Batch) embedImages(x tensor.Tensor, chunks []Chunk) tensor.Tensor {
	row := 0
	for _, c := range chunks {
		n := len(c.Tokens)
		if c.Image != nil {
			// The lookup of the tokens has yet to run, and would overwrite x.
			staged := b.decoder.Buffers.Branch.Slice(row, n)
			b.keepError(b.dev.Write(staged.Buffer, staged.Offset, c.Image.Embeddings))
			b.ops.Copy(x.Slice(row, n), staged)
		}
		row += n
	}
	return x
}

// rotateChunk applies RoPE to the rows of one chunk.
func (m *Model) rotateChunk(x tensor.Tensor, c *Chunk, o tensor.RoPEOptions) {
	pos := c.Position - c.Lag
	if c.Image != nil && m.images.mrope.Time.Exists() {
		m.ops.GridRoPE(x, o.HeadDim, m.images.mrope, pos-c.Image.First, c.Image.First, c.Image.Width)
	} else {
		m.ops.RoPE(x, pos, o)
	}
}

// attendChunk records the attention of one chunk in layer l.
func (b *Batch) attendChunk(l int, c *Chunk, dst, q, pageTable tensor.Tensor, o tensor.AttentionOptions) {
	pages, in := b.pages[l], b.images.Config
	if c.Image == nil || in == nil || !in.Bidirectional ||
		in.Kind == vision.Gemma4 && !b.spec.Attention[b.firstLayer+l].Local {
		b.ops.PagedAttention(dst, q, pages, pageTable, c.Position, o)
		return
	}
	// Each token attends as if it were the last of the image, with a window that still starts where its own does.
	for i := range q.Rows {
		own := o
		if o.Window > 0 {
			own.Window += q.Rows - 1 - i
		}
		b.ops.PagedAttention(dst.Row(i), q.Row(i), pages, pageTable, c.Position+q.Rows-1, own)
	}
}

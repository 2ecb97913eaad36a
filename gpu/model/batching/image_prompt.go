package batching

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/imageproc"
	"idlemesh/gpu/model/internal/vision"
	"idlemesh/gpu/model/protocol"
)

// An image is one of the images of a prompt.
type image struct {
	imageproc.Image
	plan  imageproc.Plan
	hash  []byte
	views []imageproc.Image // held only while the tower works through them
}

// A span is the run of prompt tokens that stands for one view of an image.
type span struct {
	start, end int
	image      *image
	view       int
	width      int // tokens in a row
	lag        int // what the span adds to the llm.Chunk.Lag of later tokens

	embeddings []byte // held only until the span is prefilled
	charged    bool   // whether the tower's work has been charged
}

// encodePrompt sets the tokens of a sequence, and the spans of its images.
func (e *Engine) encodePrompt(seq *sequence, pixels []byte) error {
	images, err := e.readImages(seq.Options, pixels)
	if err == nil {
		seq.tokens, err = e.encode(seq.Request, images)
	}
	if err != nil || len(images) == 0 {
		return err
	}
	v, rest := e.model.Vision(), seq.tokens
	seq.tokens = nil
	for _, m := range images {
		grid := m.plan.View.Over(v.Processor.Cell)
		for view := range m.plan.Count() {
			at := slices.Index(rest, v.Token)
			if at < 0 {
				return errors.New("the prompt has no token for an image")
			}
			s := &span{start: len(seq.tokens) + at, image: m, view: view, width: grid.Width}
			s.end = s.start + grid.Area()
			if v.Kind == vision.Qwen35 {
				s.lag = grid.Area() - max(grid.Width, grid.Height)
			}
			seq.tokens = append(append(seq.tokens, rest[:at]...), slices.Repeat([]int32{v.Pad}, grid.Area())...)
			seq.spans, rest = append(seq.spans, s), rest[at+1:]
		}
	}
	seq.tokens = append(seq.tokens, rest...)
	if slices.Contains(rest, v.Token) {
		return fmt.Errorf("the text contains %s, which stands for an image; remove it", e.tokenText(v.Token))
	}
	return nil
}

var errPixels = errors.New("the pixels do not match the sizes of the images")

func (e *Engine) readImages(o protocol.Options, pixels []byte) (all []*image, err error) {
	v := e.model.Vision()
	switch {
	case len(o.Images) == 0:
		return nil, nil
	case v == nil:
		return nil, errors.New("this model takes no images; send text")
	case len(o.Images) > protocol.MaxImages:
		return nil, fmt.Errorf("a request may have at most %d images", protocol.MaxImages)
	case e.split && v.Bidirectional: // The activations of a whole image do not fit in a message.
		return nil, errors.New("this model takes images only on one node, and it is split over several")
	}
	for _, in := range o.Images {
		m := &image{}
		m.Size = imageproc.Size{Width: in.Width, Height: in.Height}
		if m.plan, err = v.Processor.Plan(m.Size, in.LowDetail); err != nil {
			return nil, err
		}
		all = append(all, m)
		if in.Resized {
			m.Size = m.plan.First
		}
		if o.Count {
			continue
		} else if len(pixels) < 3*m.Area() {
			return nil, errPixels
		}
		m.RGB, pixels = pixels[:3*m.Area()], pixels[3*m.Area():]
		m.hash = fmt.Append(nil, in, sha256.Sum256(m.RGB))
	}
	if len(pixels) > 0 {
		return nil, errPixels
	}
	return all, nil
}

// markUpImages replaces the chat template's placeholders with the text that the model expects for each image.
func (e *Engine) markUpImages(text string, images []*image) (string, error) {
	var done strings.Builder
	for i, m := range images {
		placeholder, replacement := e.model.Vision().Markup(m.plan, e.tokenText)
		if n := i + strings.Count(text, placeholder); n > len(images) {
			return "", fmt.Errorf("the text contains %s, which stands for an image; remove it", placeholder)
		} else if n < len(images) {
			return "", errors.New("the model's chat template leaves out an image; put it in a message of the user")
		}
		before, after, _ := strings.Cut(text, placeholder)
		done.WriteString(before + replacement)
		text = after
	}
	return done.String() + text, nil
}

// hashImages makes the key of each page depend on the images up to its end, because all images have the same tokens.
func (seq *sequence) hashImages() {
	seen, rest := sha256.New(), seq.spans
	for i := range seq.prefixes {
		for ; len(rest) > 0 && rest[0].start < (i+1)*kernel.PageRows; rest = rest[1:] {
			fmt.Fprintf(seen, "%d%s", rest[0].start, rest[0].image.hash)
		}
		if len(rest) < len(seq.spans) {
			seq.prefixes[i] = sha256.Sum256(seen.Sum(seq.prefixes[i][:]))
		}
	}
}

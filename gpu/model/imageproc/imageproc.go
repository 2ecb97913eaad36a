// Package imageproc resizes and tiles images for a vision tower, as the image processors of transformers do.
//
// The server shrinks a large image and the module enlarges a small one, so that the fewest pixels travel. Both follow
// the same Plan. All functions are pure.
package imageproc

import (
	"fmt"
	"math"
	"slices"
)

// A Size counts pixels, patches or tokens.
type Size struct{ Width, Height int }

// Area returns the product of the sides.
func (s Size) Area() int { return s.Width * s.Height }

// Over returns the size in units of n by n.
func (s Size) Over(n int) Size { return Size{s.Width / n, s.Height / n} }

// An Image holds three bytes for each pixel, row by row.
type Image struct {
	Size
	RGB []byte
}

// New returns a black image.
func New(s Size) Image { return Image{s, make([]byte, 3*s.Area())} }

// A Method is a rule for the size at which a model sees an image.
type Method string

// These are the methods of SmolVLM, Gemma 3, Gemma 4 and Qwen.
const (
	Tiles   Method = "tiles"   // square tiles, followed by the whole image as one more
	Square  Method = "square"  // one square, whatever the aspect ratio
	Fill    Method = "fill"    // as close to MaxPixels as the aspect ratio allows
	Nearest Method = "nearest" // as close to the image's own size as MinPixels and MaxPixels allow
)

// A Processor describes the images that a model takes. Its JSON field names are also its stored format.
type Processor struct {
	Method Method `json:"method"`
	Filter Filter `json:"filter"`
	// Cell is the side of the square of pixels that becomes one token.
	Cell int `json:"cell"`
	// Side is the side of a tile or a square. Before either is made, an image's longer side is scaled to LongestEdge,
	// unless that is zero.
	Side        int `json:"side,omitempty"`
	LongestEdge int `json:"longest_edge,omitempty"`
	MinPixels   int `json:"min_pixels,omitempty"`
	MaxPixels   int `json:"max_pixels,omitempty"`
}

const (
	maxSide        = 1 << 15
	maxAspectRatio = 100
	maxEdge        = 4096 // after resizing to a square or for tiles
	maxViewTokens  = 4096
)

// Validate checks that the settings are consistent and within limits.
func (p Processor) Validate() error {
	ok := p.Filter >= Lanczos && p.Filter <= Bicubic && p.Cell > 0 && p.Cell <= 256
	switch p.Method {
	case Tiles, Square:
		ok = ok && p.Side > 0 && p.Side <= maxEdge && p.Side%p.Cell == 0 && p.MaxPixels == 0 &&
			p.LongestEdge <= min(maxEdge, 16*p.Side) && (p.LongestEdge > 0 || p.LongestEdge == 0 && p.Method == Square)
	case Fill, Nearest:
		ok = ok && p.Side == 0 && p.MaxPixels >= max(p.Cell*p.Cell, p.MinPixels) && p.MaxPixels <= maxEdge*maxEdge
	default:
		ok = false
	}
	if !ok {
		return fmt.Errorf("the image processor's settings are out of range: %+v", p)
	}
	return nil
}

// Within limits an image of the method Nearest to a quarter of a context. Qwen's own limit would let one photograph
// exceed most contexts.
func (p Processor) Within(context int) Processor {
	if p.Method == Nearest {
		p.MaxPixels = min(p.MaxPixels, min(max(context/4, 1), maxViewTokens)*p.Cell*p.Cell)
		p.MinPixels = min(p.MinPixels, p.MaxPixels)
	}
	return p
}

// MaxTokens returns the number of tokens of the largest view.
func (p Processor) MaxTokens() int { return max(p.Side*p.Side, p.MaxPixels) / (p.Cell * p.Cell) }

// A Plan says how an image becomes views, each of which passes through the tower by itself.
type Plan struct {
	First Size // result of the first resize
	Grid  Size // tiles, or zero if the image is not split
	View  Size // of every view

	filter Filter
}

// Plan returns the plan for an image. With low detail, it is not split into tiles.
func (p Processor) Plan(s Size, lowDetail bool) (Plan, error) {
	plan, long, short := Plan{filter: p.Filter}, max(s.Width, s.Height), min(s.Width, s.Height)
	if err := p.Validate(); err != nil {
		return plan, err
	} else if short < 1 || long > maxSide || long > maxAspectRatio*short {
		return plan, fmt.Errorf("the image has %d by %d pixels; crop it so that no side exceeds %d, or %d times the other",
			s.Width, s.Height, maxSide, maxAspectRatio)
	}
	plan.View = Size{p.Side, p.Side}
	switch p.Method {
	case Fill:
		plan.View = p.fill(s)
	case Nearest:
		plan.View = p.nearest(s)
	}
	plan.First = plan.View
	if p.Side > 0 && p.LongestEdge > 0 {
		plan.First = withLongestEdge(s, p.LongestEdge, 2)
	}
	if edge := max(plan.First.Width, plan.First.Height); p.Method == Tiles && !lowDetail && edge > p.Side {
		plan.Grid = withLongestEdge(plan.First, roundUp(edge, p.Side), p.Side).Over(p.Side)
	}
	if n := plan.View.Over(p.Cell).Area(); n < 1 || n > p.MaxTokens() {
		return plan, fmt.Errorf("an image of %d by %d pixels needs %d tokens, and the limit is %d; crop it",
			s.Width, s.Height, n, p.MaxTokens())
	}
	return plan, nil
}

func roundUp(n, multiple int) int { return (n + multiple - 1) / multiple * multiple }

// withLongestEdge scales a size, and rounds its shorter side up to a multiple.
func withLongestEdge(s Size, edge, multiple int) Size {
	ratio := float64(s.Width) / float64(s.Height)
	if s.Width >= s.Height {
		return Size{edge, roundUp(max(int(float64(edge)/ratio), 1), multiple)}
	}
	return Size{roundUp(max(int(float64(edge)*ratio), 1), multiple), edge}
}

// snap applies a function from pixels to whole cells to both sides.
func (p Processor) snap(s Size, cells func(side, cell float64) float64) Size {
	cell := float64(p.Cell)
	return Size{p.Cell * int(cells(float64(s.Width), cell)), p.Cell * int(cells(float64(s.Height), cell))}
}

func (p Processor) fill(s Size) Size {
	factor := math.Sqrt(float64(p.MaxPixels) / float64(s.Area()))
	to := p.snap(s, func(side, cell float64) float64 { return math.Floor(factor * side / cell) })
	switch {
	case to.Height == 0:
		return Size{p.Cell * min(s.Width/s.Height, p.MaxTokens()), p.Cell}
	case to.Width == 0:
		return Size{p.Cell, p.Cell * min(s.Height/s.Width, p.MaxTokens())}
	}
	return to
}

// nearest is Qwen's smart_resize.
func (p Processor) nearest(s Size) Size {
	to := p.snap(s, func(side, cell float64) float64 { return math.RoundToEven(side / cell) })
	switch {
	case to.Area() > p.MaxPixels:
		beta := math.Sqrt(float64(s.Area()) / float64(p.MaxPixels))
		return p.snap(s, func(side, cell float64) float64 { return max(1, math.Floor(side/beta/cell)) })
	case to.Area() < p.MinPixels:
		beta := math.Sqrt(float64(p.MinPixels) / float64(s.Area()))
		return p.snap(s, func(side, cell float64) float64 { return math.Ceil(side * beta / cell) })
	}
	return to
}

// Count returns the number of views.
func (p Plan) Count() int { return p.Grid.Area() + 1 }

// Views returns the tiles row by row, and then the whole image. The argument may already have the size First.
func (p Plan) Views(m Image) (views []Image) {
	side := p.View.Width
	m = m.Resize(p.First, p.filter)
	if p.Grid.Area() > 0 {
		m = m.Resize(Size{p.Grid.Width * side, p.Grid.Height * side}, p.filter)
	}
	for i := range p.Grid.Area() {
		tile, at := New(p.View), i/p.Grid.Width*side*m.Width+i%p.Grid.Width*side
		for row := range slices.Chunk(tile.RGB, 3*side) {
			copy(row, m.RGB[3*at:])
			at += m.Width
		}
		views = append(views, tile)
	}
	return append(views, m.Resize(p.View, p.filter))
}

package imageproc

import "math"

// A Filter is a resampling filter, by its number in Pillow.
type Filter int

// These are the supported filters.
const (
	Lanczos Filter = iota + 1
	Bilinear
	Bicubic
)

func (f Filter) support() float64 { return [...]float64{Lanczos: 3, Bilinear: 1, Bicubic: 2}[f] }

func (f Filter) at(x float64) float64 {
	sinc := func(x float64) float64 { return math.Sin(math.Pi*x) / (math.Pi * x) }
	switch x = math.Abs(x); {
	case x == 0:
		return 1
	case x >= f.support():
		return 0
	case f == Lanczos:
		return sinc(x) * sinc(x/3)
	case f == Bilinear:
		return 1 - x
	case x < 1:
		return (1.5*x-2.5)*x*x + 1
	}
	return (((x-5)*x+8)*x - 4) * -0.5
}

// precision is the number of fractional bits of a weight, as in Pillow.
const precision = 22

// A window holds the weights with which consecutive inputs contribute to one output.
type window struct {
	first   int
	weights []int32
}

// windows widens the filter when it shrinks an axis, which prevents aliasing.
func (f Filter) windows(from, to int) []window {
	all, scale := make([]window, to), float64(from)/float64(to)
	stretch := max(scale, 1)
	for i := range all {
		center, reach := (float64(i)+0.5)*scale, f.support()*stretch
		first, end := max(int(center-reach+0.5), 0), min(int(center+reach+0.5), from)
		exact, sum := make([]float64, end-first), 0.0
		for j := range exact {
			exact[j] = f.at((float64(first+j) - center + 0.5) * (1 / stretch))
			sum += exact[j]
		}
		all[i] = window{first, make([]int32, len(exact))}
		for j, w := range exact {
			all[i].weights[j] = int32(math.Round(w / sum * (1 << precision)))
		}
	}
	return all
}

// Resize gives the pixels of Image.resize in Pillow 13. It returns m itself if that has the size.
func (m Image) Resize(to Size, f Filter) Image {
	if to.Width != m.Width && m.Height-to.Height > max(0, 2*(m.Width-to.Width)) { // The order affects the rounding.
		m = m.Resize(Size{m.Width, to.Height}, f)
	}
	if to.Width != m.Width {
		out, windows := New(Size{to.Width, m.Height}), f.windows(m.Width, to.Width)
		for y := range m.Height {
			for x, w := range windows {
				convolve(out.RGB[3*(y*to.Width+x):], m.RGB[3*(y*m.Width+w.first):], 3, w.weights)
			}
		}
		m = out
	}
	if to.Height != m.Height {
		out := New(to)
		for y, w := range f.windows(m.Height, to.Height) {
			for x := range to.Width {
				convolve(out.RGB[3*(y*to.Width+x):], m.RGB[3*(w.first*to.Width+x):], 3*to.Width, w.weights)
			}
		}
		m = out
	}
	return m
}

// convolve computes one pixel from those at the start of src, which are stride bytes apart.
func convolve(dst, src []byte, stride int, weights []int32) {
	r, g, b := 1<<(precision-1), 1<<(precision-1), 1<<(precision-1)
	for i, w := range weights {
		p := (*[3]byte)(src[i*stride:])
		r, g, b = r+int(w)*int(p[0]), g+int(w)*int(p[1]), b+int(w)*int(p[2])
	}
	*(*[3]byte)(dst) = [3]byte{toByte(r), toByte(g), toByte(b)}
}

func toByte(v int) byte { return byte(min(max(v>>precision, 0), 255)) }

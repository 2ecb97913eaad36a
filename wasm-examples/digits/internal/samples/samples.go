// Package samples provides labelled images of digits, either synthetic or read from IDX files such as MNIST's.
package samples

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"strings"
)

// A Set holds images of equal size, with one byte for each pixel, and their labels.
type Set struct {
	Height, Width int
	Pixels        []byte
	Digits        []byte
}

// Image returns the pixels of image i.
func (s Set) Image(i int) []byte {
	size := s.Height * s.Width
	return s.Pixels[i*size:][:size]
}

// side is the width and height of a synthetic image.
const side = 28

// styles holds three ways to write each digit, as strokes. Each point of a stroke is a column from 0 to 6 and a row
// from 0 to 9.
var styles = [...][10]string{
	{"0060690900", "3039", "006064040969", "00606909 0464", "000464 6069",
		"600004646909", "600009696404", "006069", "0060690900 0464", "640400606909"},
	{"204062674929070220", "123039 1959", "02204062630969", "012040624424 446667492908", "49400666",
		"601004436567492908", "50220507294967664415", "006029",
		"204061634424030120 2406072949676644", "19476462402002032554"},
	{"305164583918051130", "4029", "01305245180969", "006034665909", "100565 5249",
		"50101454673908", "40140739573507", "006039 1555", "5120125739075251", "522002245259"},
}

// Draw generates n images, deterministically from seed.
func Draw(n int, seed uint64) Set {
	r := rand.New(rand.NewPCG(seed, 1))
	s := Set{Height: side, Width: side, Pixels: make([]byte, n*side*side), Digits: make([]byte, n)}
	for i := range n {
		s.Digits[i] = byte(r.IntN(10))
		draw(s.Image(i), styles[r.IntN(len(styles))][s.Digits[i]], r)
	}
	return s
}

// A line is one segment of a stroke, in pixels.
type line struct{ x, y, toX, toY float64 }

// draw renders strokes with random rotation, scale, slant, position and noise.
func draw(image []byte, strokes string, r *rand.Rand) {
	around := func(most float64) float64 { return most * (2*r.Float64() - 1) }
	sin, cos := math.Sincos(around(0.35))
	high, wide, slant := 1.9+around(0.35), 2.1+around(0.5), around(0.25)
	left, top := side/2+around(3), side/2+around(3)
	place := func(corner string) (x, y float64) {
		y = (float64(corner[1]-'0') - 4.5) * high
		x = (float64(corner[0]-'0')-3)*wide - slant*y
		return left + x*cos - y*sin, top + x*sin + y*cos
	}
	var lines []line
	for stroke := range strings.FieldsSeq(strokes) {
		for i := 0; i+4 <= len(stroke); i += 2 {
			x, y := place(stroke[i:])
			toX, toY := place(stroke[i+2:])
			lines = append(lines, line{x, y, toX, toY})
		}
	}
	pen, spots := 1.1+around(0.5), r.Float64()*40
	for i := range image {
		ink := 0.0
		for _, l := range lines {
			ink = max(ink, min(1, pen+0.5-l.distance(float64(i%side), float64(i/side))))
		}
		image[i] = byte(min(255, max(0, 255*ink+spots*r.NormFloat64())))
	}
}

// distance returns the distance from a point to the segment.
func (l line) distance(x, y float64) float64 {
	dx, dy := l.toX-l.x, l.toY-l.y
	along := min(1, max(0, ((x-l.x)*dx+(y-l.y)*dy)/(dx*dx+dy*dy)))
	return math.Hypot(x-l.x-along*dx, y-l.y-along*dy)
}

// ErrFormat is wrapped by errors about invalid IDX files.
var ErrFormat = errors.New("not a valid IDX file of digits")

const (
	maxImages = 1 << 17
	maxSide   = 64
)

// Read reads IDX files of images and labels. It accepts up to 131,072 images of up to 64×64 pixels.
func Read(images, digits io.Reader) (Set, error) {
	var head [4]uint32
	if err := binary.Read(images, binary.BigEndian, &head); err != nil || head[0] != 0x803 {
		return Set{}, fmt.Errorf("images: %w: magic number %x, read error %v", ErrFormat, head[0], err)
	}
	s := Set{Height: int(head[2]), Width: int(head[3])}
	if head[1] == 0 || head[1] > maxImages || s.Height < 8 || s.Height > maxSide || s.Width < 8 || s.Width > maxSide {
		return Set{}, fmt.Errorf("images: %w: unsupported size: %d images of %dx%d pixels",
			ErrFormat, head[1], s.Height, s.Width)
	}
	var err error
	if s.Pixels, err = read(images, int(head[1])*s.Height*s.Width); err != nil {
		return Set{}, fmt.Errorf("images: %w: %v", ErrFormat, err)
	}
	if err := binary.Read(digits, binary.BigEndian, head[2:]); err != nil {
		return Set{}, fmt.Errorf("digits: %w: read the header: %v", ErrFormat, err)
	}
	if head[2] != 0x801 {
		return Set{}, fmt.Errorf("digits: %w: magic number %x, want 801", ErrFormat, head[2])
	}
	if head[3] != head[1] {
		return Set{}, fmt.Errorf("digits: %w: %d labels for %d images", ErrFormat, head[3], head[1])
	}
	if s.Digits, err = read(digits, int(head[1])); err != nil {
		return Set{}, fmt.Errorf("digits: %w: %v", ErrFormat, err)
	}
	for i, d := range s.Digits {
		if d > 9 {
			return Set{}, fmt.Errorf("digits: %w: label %d is %d, want 0 to 9", ErrFormat, i, d)
		}
	}
	return s, nil
}

// read reads n bytes. It allocates only as data arrives, because n comes from an untrusted header.
func read(r io.Reader, n int) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(bufio.NewReader(r), int64(n)))
	if err == nil && len(b) < n {
		err = fmt.Errorf("got %d bytes, want %d", len(b), n)
	}
	return b, err
}

// Package picture loads and decodes the images of chat requests, and encodes generated ones.
//
// It reads JPEG, PNG, WebP and the first frame of a GIF, and has an installed program decode HEIC and AVIF. Files and
// URLs may be untrusted: the size of an image is checked before its pixels are allocated. All functions are safe for
// concurrent use.
package picture

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"image"
	_ "image/gif" // These four imports register their formats.
	_ "image/jpeg"
	_ "image/png"
	"io"
	"runtime/debug"

	_ "golang.org/x/image/webp"

	"idlemesh/gpu/model/imageproc"
)

// MaxBytes limits the size of a file. An image of more than MaxPixels is scaled down while it is decoded.
const MaxBytes, MaxPixels = 48 << 20, 1 << 25

// maxScans bounds the time for a progressive JPEG, in which a few bytes can ask for another pass over all pixels.
const maxScans = 64

var errTooLarge = fmt.Errorf("the file exceeds %d MiB; compress or shrink it", MaxBytes>>20)

// A File is an image within the limits, whose pixels have not been decoded yet.
type File struct {
	imageproc.Size // when upright and scaled down

	data        []byte
	format      string
	stored      imageproc.Size
	factor      int // by which both sides are scaled down
	orientation orientation
}

// Open reads the header and the EXIF orientation of a file.
func Open(data []byte) (*File, error) {
	if len(data) > MaxBytes {
		return nil, errTooLarge
	}
	c, format, err := image.DecodeConfig(bytes.NewReader(data))
	switch {
	case errors.Is(err, image.ErrFormat):
		return nil, errors.New("the file is not JPEG, PNG, WebP, GIF, HEIC or AVIF; convert it to JPEG")
	case err != nil:
		return nil, damaged(err)
	case format == "webp" && int64(len(data)) < 8+int64(binary.LittleEndian.Uint32(data[4:])):
		return nil, damaged(io.ErrUnexpectedEOF) // The decoder would not miss the orientation, which comes last.
	case c.Width < 1 || c.Height < 1 || c.Width > MaxPixels/c.Height && !canScaleDown(data, format, c):
		return nil, fmt.Errorf("the image has %d by %d pixels; resize it to at most %d megapixels",
			c.Width, c.Height, MaxPixels/1_000_000)
	}
	exif, scans := readMetadata(format, data)
	if format == "jpeg" && scans == 0 {
		return nil, damaged(io.ErrUnexpectedEOF)
	} else if scans > maxScans {
		return nil, fmt.Errorf("the JPEG has more than %d scans; save it again", maxScans)
	}
	size := imageproc.Size{Width: c.Width, Height: c.Height}
	f := &File{data: data, format: format, stored: size, factor: scaleFactor(size), orientation: readOrientation(exif)}
	f.Size = scaledDown(size, f.factor)
	if f.orientation.transposed {
		f.Width, f.Height = f.Height, f.Width
	}
	return f, nil
}

func damaged(err error) error {
	return fmt.Errorf("the image is truncated, damaged or of an unsupported kind: %w", err)
}

// Cost returns the share of MaxPixels that Decode needs, by which callers can bound the memory of concurrent calls.
func (f *File) Cost() int64 { return int64(min(f.stored.Area(), MaxPixels)) }

// Decode returns the upright image, on white where it is transparent.
func (f *File) Decode() (imageproc.Image, error) {
	if f.factor > 1 { // The copies of a large request are garbage by now, and would add to the peak.
		debug.FreeOSMemory()
	}
	decoded, _, err := image.Decode(bytes.NewReader(f.data))
	if err != nil {
		return imageproc.Image{}, damaged(err)
	}
	if f.factor > 1 {
		return f.scaleDown(decoded), nil
	}
	out, at := imageproc.New(f.Size), reader(decoded, f.format == "webp")
	bounds := decoded.Bounds()
	for y := range f.stored.Height {
		for x := range f.stored.Width {
			pixel := rgb{255, 255, 255}
			if image.Pt(x, y).In(bounds) { // A frame of a GIF need not fill its canvas.
				pixel = at(x, y)
			}
			*(*rgb)(out.RGB[3*f.orientation.index(x, y, f.Size):]) = pixel
		}
	}
	return out, nil
}

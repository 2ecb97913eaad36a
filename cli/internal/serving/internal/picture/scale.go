package picture

import (
	"image"
	"image/color"

	"idlemesh/gpu/model/imageproc"
)

const (
	// maxDecoded bounds the memory of a decoder in bytes. It admits a baseline JPEG of 200 megapixels without chroma
	// subsampling, and leaves room for the file and the result within 1 GiB.
	maxDecoded = 600 << 20
	// maxPixelsPerByte is beyond what any photograph compresses to. It keeps a tiny file from claiming that memory.
	maxPixelsPerByte = 1024
	// worstBytesPerPixel is what a progressive JPEG in CMYK needs, and more than WebP and GIF do.
	worstBytesPerPixel = 24
)

// canScaleDown reports whether an image of more than MaxPixels can be decoded at its full size first.
func canScaleDown(data []byte, format string, c image.Config) bool {
	pixels := float64(c.Width) * float64(c.Height)
	return pixels <= maxPixelsPerByte*float64(len(data)) && pixels*bytesPerPixel(data, format, c) <= maxDecoded
}

// bytesPerPixel returns an upper bound on what Go's decoder of a format allocates.
func bytesPerPixel(data []byte, format string, c image.Config) float64 {
	switch format {
	case "jpeg":
		return jpegBytesPerPixel(readSegments(data), c)
	case "png":
		const depthAt, interlaceAt = 24, 28
		size := 4.0
		if data[depthAt] > 8 {
			size *= 2
		}
		if data[interlaceAt] != 0 { // Each pass is an image of its own.
			size *= 2
		}
		return size
	}
	return worstBytesPerPixel
}

// jpegBytesPerPixel estimates the memory that decoding a JPEG takes for each pixel.
func jpegBytesPerPixel(h jpegHeaders, c image.Config) float64 {
	const lumaAt, cbAt, crAt, notSampled, coefficientSize = 7, 10, 13, 0x11, 4
	samples := 3.0
	switch {
	case c.ColorModel == color.GrayModel:
		samples = 1
	case c.ColorModel != color.YCbCrModel || len(h.frame) <= crAt:
		return worstBytesPerPixel // CMYK and RGB are converted to a second image.
	case h.frame[cbAt] == notSampled && h.frame[crAt] == notSampled:
		if luma := h.frame[lumaAt]; luma == 0x22 || luma == 0x21 || luma == 0x12 {
			samples = 1 + 2/float64(luma>>4*(luma&0xf))
		}
	}
	if h.progressive { // All coefficients are kept until the last scan.
		return samples * (1 + coefficientSize)
	}
	return samples
}

// scaleFactor returns the smallest whole factor that takes a large image to half of MaxPixels, which is still more than
// a model uses.
func scaleFactor(size imageproc.Size) int {
	factor := 1
	for size.Area() > MaxPixels && scaledDown(size, factor).Area() > MaxPixels/2 {
		factor++
	}
	return factor
}

func scaledDown(size imageproc.Size, factor int) imageproc.Size {
	return imageproc.Size{Width: (size.Width + factor - 1) / factor, Height: (size.Height + factor - 1) / factor}
}

// scaleDown returns the upright image with the mean of each square of f.factor pixels. It works by rows, so that no
// second image of the full size is needed.
func (f *File) scaleDown(decoded image.Image) imageproc.Image {
	at, toRGB := reader(decoded, f.format == "webp"), func(c rgb) rgb { return c }
	if m, ok := decoded.(*image.YCbCr); ok && f.format == "jpeg" { // Converting only the means is several times faster.
		at = func(x, y int) rgb {
			chroma := m.COffset(x, y)
			return rgb{m.Y[m.YOffset(x, y)], m.Cb[chroma], m.Cr[chroma]}
		}
		toRGB = func(c rgb) rgb {
			r, g, b := color.YCbCrToRGB(c[0], c[1], c[2])
			return rgb{r, g, b}
		}
	}
	out, small, bounds := imageproc.New(f.Size), scaledDown(f.stored, f.factor), decoded.Bounds()
	for y := range small.Height {
		for x := range small.Width {
			square := image.Rect(x*f.factor, y*f.factor, (x+1)*f.factor, (y+1)*f.factor).Intersect(bounds)
			pixel := rgb{255, 255, 255}
			if !square.Empty() { // A frame of a GIF need not fill its canvas.
				pixel = toRGB(mean(square, at))
			}
			*(*rgb)(out.RGB[3*f.orientation.index(x, y, f.Size):]) = pixel
		}
	}
	return out
}

func mean(square image.Rectangle, at func(x, y int) rgb) rgb {
	var first, second, third int
	for y := square.Min.Y; y < square.Max.Y; y++ {
		for x := square.Min.X; x < square.Max.X; x++ {
			c := at(x, y)
			first, second, third = first+int(c[0]), second+int(c[1]), third+int(c[2])
		}
	}
	n := square.Dx() * square.Dy()
	return rgb{byte((first + n/2) / n), byte((second + n/2) / n), byte((third + n/2) / n)}
}

package picture

import (
	"image"
	"image/color"
)

type rgb = [3]byte

// reader returns a function that gives the colour of a pixel. WebP stores YCbCr in the limited range of video, which
// package image does not know.
func reader(m image.Image, limitedRange bool) func(x, y int) rgb {
	switch m := m.(type) {
	case *image.YCbCr:
		return func(x, y int) rgb { return fromYCbCr(m, x, y, limitedRange) }
	case *image.NYCbCrA:
		return func(x, y int) rgb { return onWhite(fromYCbCr(&m.YCbCr, x, y, limitedRange), m.A[m.AOffset(x, y)]) }
	case *image.NRGBA:
		return func(x, y int) rgb {
			c := m.NRGBAAt(x, y)
			return onWhite(rgb{c.R, c.G, c.B}, c.A)
		}
	}
	wide := m.(image.RGBA64Image) // Every type of package image is one, and its method does not allocate.
	return func(x, y int) rgb {
		c := wide.RGBA64At(x, y)
		white := color.Opaque.A - c.A
		return rgb{byte((c.R + white) >> 8), byte((c.G + white) >> 8), byte((c.B + white) >> 8)}
	}
}

func onWhite(c rgb, alpha byte) rgb {
	for i, v := range c {
		c[i] = 255 - byte((int(255-v)*int(alpha)+127)/255)
	}
	return c
}

// fromYCbCr interpolates the chroma linearly, as libjpeg and libwebp do, because models were trained on their output.
func fromYCbCr(m *image.YCbCr, x, y int, limitedRange bool) rgb {
	x2, y2, ratio := x, y, m.SubsampleRatio
	if ratio == image.YCbCrSubsampleRatio420 || ratio == image.YCbCrSubsampleRatio422 {
		x2 = min(max(x+x%2*2-1, 0), m.Rect.Max.X-1)
	}
	if ratio == image.YCbCrSubsampleRatio420 || ratio == image.YCbCrSubsampleRatio440 {
		y2 = min(max(y+y%2*2-1, 0), m.Rect.Max.Y-1)
	}
	own, across, down := m.COffset(x, y), m.COffset(x2, y), m.COffset(x, y2)
	chroma := func(p []byte) int {
		return (9*int(p[own])+3*int(p[across])+3*int(p[down])+int(p[across+down-own])+8-x%2)>>4 - 128
	}
	luma, cb, cr := int(m.Y[m.YOffset(x, y)]), chroma(m.Cb), chroma(m.Cr)
	round := func(v int) byte { return byte(min(max((v+1<<15)>>16, 0), 255)) }
	if limitedRange { // The factors are those of BT.601, times 2^16.
		luma = 76309 * (luma - 16)
		return rgb{round(luma + 104597*cr), round(luma - 25675*cb - 53279*cr), round(luma + 132201*cb)}
	}
	luma <<= 16
	return rgb{round(luma + 91881*cr), round(luma - 22554*cb - 46802*cr), round(luma + 116130*cb)}
}

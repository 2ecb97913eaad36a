package imageproc_test

import (
	"hash/crc32"
	"testing"

	"idlemesh/gpu/model/imageproc"
	"idlemesh/gpu/model/modeltest"
)

type size struct{ Width, Height int }

// The checksums are zlib.crc32(pattern(*from).resize(to, filter).tobytes()) with Pillow 13.0.
func TestResizeMatchesPillow(t *testing.T) {
	for _, c := range []struct {
		from, to size
		byFilter [3]uint32
	}{
		{size{83, 47}, size{20, 20}, [3]uint32{0xddef50a4, 0xc7d6f02e, 0x602a23ed}},
		{size{9, 21}, size{20, 20}, [3]uint32{0x3f9849b7, 0x4270bf8e, 0x406bfad3}},
		{size{451, 300}, size{1024, 682}, [3]uint32{0x75ccd18d, 0x43c0e9ef, 0x18503cd0}},
		{size{700, 500}, size{64, 500}, [3]uint32{0x21ed1ebc, 0x608b2464, 0x505701ff}},
		{size{1, 1}, size{5, 3}, [3]uint32{0xad98bcb8, 0xad98bcb8, 0xad98bcb8}},
		{size{30, 400}, size{60, 20}, [3]uint32{0x3a05ebf1, 0x89cd9e4a, 0xbc0c7396}},
		{size{400, 30}, size{20, 60}, [3]uint32{0x4db21f9f, 0x57cf8b8d, 0x25c24453}},
	} {
		for i, want := range c.byFilter {
			got := modeltest.Pattern(c.from.Width, c.from.Height).Resize(imageproc.Size(c.to), imageproc.Filter(i+1))
			if crc32.ChecksumIEEE(got.RGB) != want {
				t.Errorf("%v to %v differs with filter %d", c.from, c.to, i+1)
			}
		}
	}
}

func FuzzPlanFitsTheTower(f *testing.F) {
	f.Add(4032, 3024, 4096)
	f.Add(1, 100, 64)
	f.Add(0, -1, 2)
	f.Fuzz(func(t *testing.T, width, height, context int) {
		for _, p := range []imageproc.Processor{
			{Method: imageproc.Tiles, Filter: imageproc.Lanczos, Cell: 64, Side: 512, LongestEdge: 2048},
			{Method: imageproc.Square, Filter: imageproc.Bilinear, Cell: 56, Side: 896},
			{Method: imageproc.Fill, Filter: imageproc.Bicubic, Cell: 48, MaxPixels: 70 * 48 * 48},
			{Method: imageproc.Nearest, Filter: imageproc.Bicubic, Cell: 32, MinPixels: 1 << 16, MaxPixels: 1 << 24},
		} {
			p = p.Within(context)
			plan, err := p.Plan(imageproc.Size{Width: width, Height: height}, false)
			tokens := plan.View.Over(p.Cell).Area()
			if err == nil && (tokens*p.Cell*p.Cell != plan.View.Area() || tokens > p.MaxTokens() || plan.Count() > 17) ||
				err != nil && context >= 1024 && min(width, height) >= 100 && max(width, height) <= 10000 {
				t.Errorf("%s: %+v, %v", p.Method, plan, err)
			}
		}
	})
}

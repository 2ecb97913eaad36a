package picture

import (
	"bytes"
	"encoding/binary"
	"image"
	"image/jpeg"
	"slices"
	"testing"

	"idlemesh/gpu/model/imageproc"
)

// flatJPEG returns a baseline JPEG of one colour in 4:2:0, which is much faster to write than to encode. It repeats
// the bytes of a group of blocks that equal their predecessors.
func flatJPEG(t *testing.T, width, height int) []byte {
	const unit = 16 // Go's encoder spends four bytes on each square of this size if it is mid-grey.
	grey := image.NewRGBA(image.Rect(0, 0, unit, unit))
	for i := range grey.Pix {
		grey.Pix[i] = 128
	}
	var small bytes.Buffer
	if err := jpeg.Encode(&small, grey, nil); err != nil {
		t.Fatal(err)
	}
	b := small.Bytes()
	frame := bytes.Index(b, []byte("\xff\xc0"))
	binary.BigEndian.PutUint16(b[frame+5:], uint16(height))
	binary.BigEndian.PutUint16(b[frame+7:], uint16(width))
	header, square, end := b[:len(b)-6], b[len(b)-6:len(b)-2], b[len(b)-2:]
	return slices.Concat(header, bytes.Repeat(square, width/unit*height/unit), end)
}

func TestPhonePhotosAreScaledDown(t *testing.T) {
	for stored, want := range map[imageproc.Size]imageproc.Size{
		{Width: 8064, Height: 6048}: {Width: 4032, Height: 3024}, {Width: 16320, Height: 12240}: {Width: 4080, Height: 3060},
	} {
		data := flatJPEG(t, stored.Width, stored.Height)
		if f, err := Open(data); err != nil || f.Size != want || f.Cost() != MaxPixels {
			t.Errorf("%v: %v", stored, err)
		}
		progressive := bytes.Replace(data, []byte("\xff\xc0"), []byte("\xff\xc2"), 1)
		if _, err := Open(progressive); (err != nil) != (stored.Width > 8064) {
			t.Errorf("a progressive JPEG of %v: %v", stored, err)
		}
	}
}

func TestScalingDownAveragesAndRotates(t *testing.T) {
	m := image.NewGray(image.Rect(0, 0, 3, 2))
	m.Pix = []byte{10, 20, 200, 30, 40, 100}
	f := File{
		Size: imageproc.Size{Width: 1, Height: 2}, stored: imageproc.Size{Width: 3, Height: 2}, factor: 2,
		orientation: orientation{transposed: true, flipped: true},
	}
	if got := f.scaleDown(m).RGB; !bytes.Equal(got, []byte{150, 150, 150, 25, 25, 25}) {
		t.Errorf("got %v", got)
	}
}

package picture

import (
	"bytes"
	"encoding/binary"

	"idlemesh/gpu/model/imageproc"
)

const exifHeader = "Exif\x00\x00"

// skip returns b without its first n bytes, or nothing if it has fewer.
func skip(b []byte, n uint64) []byte { return b[min(n, uint64(len(b))):] }

// readMetadata returns a file from its EXIF data on, or nil, and the number of scans of a JPEG that has its end.
func readMetadata(format string, b []byte) (exif []byte, scans int) {
	switch format {
	case "jpeg":
		h := readSegments(b)
		return h.exif, h.scans
	case "png":
		for b = skip(b, 8); len(b) >= 8; b = skip(b, 12+uint64(binary.BigEndian.Uint32(b))) {
			if string(b[4:8]) == "eXIf" {
				return b[8:], 0
			}
		}
	case "webp":
		for b = skip(b, 12); len(b) >= 8; b = skip(b, (9+uint64(binary.LittleEndian.Uint32(b[4:])))&^1) {
			if string(b[:4]) == "EXIF" {
				return b[8:], 0
			}
		}
	}
	return nil, 0
}

// jpegHeaders holds what the markers of a complete JPEG say. It is zero for one without its end.
type jpegHeaders struct {
	exif        []byte
	scans       int
	frame       []byte // the file from the body of the frame header on
	progressive bool
}

// readSegments walks the markers of a JPEG as package jpeg does.
func readSegments(b []byte) (h jpegHeaders) {
	const firstRestart, lastRestart, endOfImage, startOfScan, app1 = 0xd0, 0xd7, 0xd9, 0xda, 0xe1
	const baselineFrame, progressiveFrame = 0xc0, 0xc2
	for b = skip(b, 2); ; {
		if _, b, _ = bytes.Cut(b, []byte{0xff}); len(b) > 0 && b[0] == endOfImage {
			return h
		} else if len(b) < 3 {
			return jpegHeaders{}
		}
		switch marker := b[0]; {
		case marker == 0 || marker == 0xff || marker >= firstRestart && marker <= lastRestart: // These have no length.
			continue
		case marker == startOfScan:
			h.scans++
		case marker >= baselineFrame && marker <= progressiveFrame && h.frame == nil:
			h.frame, h.progressive = b[3:], marker == progressiveFrame
		case marker == app1 && h.exif == nil && bytes.HasPrefix(b[3:], []byte(exifHeader)):
			h.exif = b[3:]
		}
		b = skip(b, 1+uint64(binary.BigEndian.Uint16(b[1:])))
	}
}

// An orientation lists the steps that make a stored image upright, in order.
type orientation struct{ transposed, mirrored, flipped bool }

// readOrientation returns the zero value for missing or damaged data, as image viewers do.
func readOrientation(exif []byte) orientation {
	const orientationTag, longType, entrySize = 0x112, 4, 12
	exif = bytes.TrimPrefix(exif, []byte(exifHeader))
	if len(exif) < 8 {
		return orientation{}
	}
	var order binary.ByteOrder = binary.BigEndian
	if exif[0] == 'I' {
		order = binary.LittleEndian
	}
	directory := skip(exif, uint64(order.Uint32(exif[4:])))
	for i := 0; 2+(i+1)*entrySize <= len(directory) && i < int(order.Uint16(directory)); i++ {
		entry := directory[2+i*entrySize:]
		n := uint32(order.Uint16(entry[8:]))
		if order.Uint16(entry[2:]) == longType {
			n = order.Uint32(entry[8:])
		}
		if order.Uint16(entry) == orientationTag && n >= 1 && n <= 8 {
			return orientation{transposed: n >= 5, mirrored: n%4 >= 2, flipped: (n-1)%4 >= 2}
		}
	}
	return orientation{}
}

// index returns the number of a stored pixel within the upright image.
func (o orientation) index(x, y int, upright imageproc.Size) int {
	if o.transposed {
		x, y = y, x
	}
	if o.mirrored {
		x = upright.Width - 1 - x
	}
	if o.flipped {
		y = upright.Height - 1 - y
	}
	return y*upright.Width + x
}

package picture

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"image"
	"image/png"
	"slices"
)

// EncodePNG returns the file of an image with three bytes for each pixel, and with one text under a keyword. Equal
// arguments give equal bytes.
func EncodePNG(width, height int, rgb []byte, keyword, text string) []byte {
	pixels := image.NewRGBA(image.Rect(0, 0, width, height))
	for i := range width * height {
		copy(pixels.Pix[4*i:], rgb[3*i:][:3])
		pixels.Pix[4*i+3] = 0xff
	}
	var file bytes.Buffer
	_ = png.Encode(&file, pixels) // Writes to a buffer cannot fail.
	// The signature and the header chunk come first. Many readers look for texts only before the pixels.
	const headerEnd = 8 + 4 + 4 + 13 + 4
	return slices.Insert(file.Bytes(), headerEnd, textChunk(keyword, text)...)
}

// textChunk returns an iTXt chunk, whose text is UTF-8. The zeros end the keyword, turn compression off, and end an
// empty language and an empty translation of the keyword.
func textChunk(keyword, text string) []byte {
	const kind = "iTXt"
	body := []byte(kind + keyword + "\x00\x00\x00\x00\x00" + text)
	chunk := binary.BigEndian.AppendUint32(nil, uint32(len(body)-len(kind)))
	return binary.BigEndian.AppendUint32(append(chunk, body...), crc32.ChecksumIEEE(body))
}

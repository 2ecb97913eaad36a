package picture

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"
)

const (
	// maxHEIFPixels admits the photos of 48 and 50 megapixels. A decoder holds several copies of an image, and would need
	// more than 1 GiB for a larger one.
	maxHEIFPixels = 1 << 26
	heifTimeout   = time.Minute
)

// IsHEIF reports whether a file is HEIC or AVIF, which need OpenHEIF.
func IsHEIF(data []byte) bool {
	const brandSize = 4
	for brand := range slices.Chunk(findBox(data, "ftyp"), brandSize) {
		if slices.Contains([]string{"mif1", "msf1", "heic", "heix", "avif", "avis"}, string(brand)) {
			return true
		}
	}
	return false
}

// findBox returns the body of the first box of a type among ISO base media boxes, or nil.
func findBox(boxes []byte, kind string) []byte {
	for name, body := range eachBox(boxes) {
		if name == kind {
			return body
		}
	}
	return nil
}

// eachBox yields the type and the body of each box, up to the first that is malformed.
func eachBox(b []byte) iter.Seq2[string, []byte] {
	const headerSize, longHeaderSize = 8, 16
	return func(yield func(string, []byte) bool) {
		for len(b) >= headerSize {
			size, header := uint64(binary.BigEndian.Uint32(b)), uint64(headerSize)
			if size == 1 && len(b) >= longHeaderSize {
				size, header = binary.BigEndian.Uint64(b[headerSize:]), longHeaderSize
			}
			if size < header || size > uint64(len(b)) || !yield(string(b[4:headerSize]), b[header:size]) {
				return
			}
			b = b[size:]
		}
	}
}

// heifFacts is what the metadata of a HEIF file says about its images.
type heifFacts struct {
	pixels   uint64 // of the largest
	hasAlpha bool
	// An image is composed if it has tiles, a rotation, a crop or auxiliary planes, all of which ffmpeg may ignore.
	composed bool
}

// inspectHEIF reads from a file's metadata, without decoding it, the pixels of its largest image, whether it has alpha,
// and whether the picture is derived from other images or transformed.
func inspectHEIF(data []byte) (f heifFacts) {
	const versionSize = 4
	meta := skip(findBox(data, "meta"), versionSize)
	f.composed = bytes.Contains(findBox(meta, "iref"), []byte("dimg"))
	for kind, body := range eachBox(findBox(findBox(meta, "iprp"), "ipco")) {
		switch kind {
		case "ispe":
			if size := skip(body, versionSize); len(size) >= 8 {
				f.pixels = max(f.pixels, uint64(binary.BigEndian.Uint32(size))*uint64(binary.BigEndian.Uint32(size[4:])))
			}
		case "auxC":
			f.composed = true
			f.hasAlpha = f.hasAlpha || bytes.Contains(body, []byte(":alpha")) || bytes.Contains(body, []byte(":auxid:1"))
		case "irot", "imir", "clap":
			f.composed = true
		}
	}
	return f
}

// heifCommands returns the commands that may convert a file, best first. Older releases of libheif call heif-dec
// heif-convert.
func heifCommands(f heifFacts, in, out string) [][]string {
	commands := [][]string{{"heif-dec", "-q", "95", in, out}, {"heif-convert", "-q", "95", in, out}}
	if !f.composed {
		commands = append(commands, []string{"ffmpeg", "-nostdin", "-v", "error", "-max_pixels", fmt.Sprint(maxHEIFPixels),
			"-protocol_whitelist", "file", "-f", "mov", "-i", in, "-frames:v", "1", "-q:v", "2", "-y", out})
	}
	return commands
}

// OpenHEIF has an installed program convert a HEIC or AVIF image, and opens the result. The conversion takes as much
// memory as decoding MaxPixels.
func OpenHEIF(ctx context.Context, data []byte) (*File, error) {
	facts := inspectHEIF(data)
	switch {
	case len(data) > MaxBytes:
		return nil, errTooLarge
	case facts.pixels == 0:
		return nil, damaged(errors.New("the HEIC or AVIF file gives no size"))
	case facts.pixels > maxHEIFPixels:
		return nil, fmt.Errorf("the HEIC or AVIF image exceeds %d megapixels; export it as JPEG", maxHEIFPixels/1_000_000)
	}
	converted, err := convertHEIF(ctx, data, facts)
	if errors.As(err, new(*os.PathError)) { // The path would tell a client about this machine.
		return nil, errors.New("the server cannot write a temporary file to convert the image; send it as JPEG")
	} else if err != nil {
		return nil, err
	}
	f, err := Open(converted)
	if err == nil { // The decoder has rotated the pixels, but some copy the EXIF orientation too.
		f.orientation, f.Size = orientation{}, scaledDown(f.stored, f.factor)
	}
	return f, err
}

// convertHEIF returns an image as JPEG, or as PNG if it has alpha, from the first installed program that can decode it.
func convertHEIF(ctx context.Context, data []byte, facts heifFacts) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, heifTimeout)
	defer cancel()
	dir, err := os.MkdirTemp("", "meshctl-image-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	const in = "in.heif"
	if err := os.WriteFile(filepath.Join(dir, in), data, 0o600); err != nil {
		return nil, err
	}
	extension := ".jpg"
	if facts.hasAlpha {
		extension = ".png"
	}
	cause := "no decoder for it is installed where meshctl runs"
	for _, args := range heifCommands(facts, in, "out"+extension) {
		if _, err := exec.LookPath(args[0]); err != nil {
			continue
		}
		cmd := exec.CommandContext(ctx, args[0], args[1:]...)
		cmd.Dir = dir
		if cmd.Run() != nil {
			cause = args[0] + " cannot decode it"
			continue
		}
		for _, name := range []string{"out", "out-1"} { // The images of a file with several are numbered.
			if converted, err := os.Open(filepath.Join(dir, name+extension)); err == nil {
				defer converted.Close()
				return io.ReadAll(io.LimitReader(converted, MaxBytes+1))
			}
		}
	}
	return nil, fmt.Errorf("the image is HEIC or AVIF, and %s; install libheif's heif-dec or heif-convert there, "+
		"or convert the image, as with heif-convert FILE photo.jpg, or on macOS sips -s format jpeg FILE --out photo.jpg",
		cause)
}

package audio

import (
	"bufio"
	"io"
	"time"
)

const (
	// flvRate is the lowest of FLV's sample rates that keeps all frequencies of speech at 16 kHz.
	flvRate = 22_050
	// minGap keeps the jitter of a recorder's timestamps from putting silence into words.
	minGap = 100 * time.Millisecond
	// maxSilence bounds the silence that a file can produce from its timestamps alone.
	maxSilence = 12 * time.Hour
)

// An flvReader reads 16-bit PCM from an FLV stream, and fills the gaps between its timestamps with silence, so that
// times in a transcript are those of the recording. FLV is the simplest of ffmpeg's formats that has timestamps.
// Its aresample filter could fill gaps too, but it drops audio whose timestamps step back.
type flvReader struct {
	in     *bufio.Reader
	mixer  mixer
	buffer [8 << 10]byte

	begun     bool
	format    pcmFormat
	left      int   // bytes of the current tag
	gap       int64 // samples of silence before them
	position  int64 // samples so far
	shift     int64 // samples of the gaps that were not filled
	silence   int64 // samples of the gaps that were
	closedGap bool
}

func samplesIn(d time.Duration) int64 { return d.Milliseconds() * flvRate / 1000 }

// decode implements decoder. Any error means that the stream has ended.
func (f *flvReader) decode(dst []float32) ([]float32, error) {
	for f.left == 0 {
		if err := f.nextTag(); err != nil {
			return dst, err
		}
	}
	before := len(dst)
	var err error
	if f.gap > 0 {
		n := min(f.gap, int64(len(f.buffer)))
		f.gap -= n
		dst = append(dst, make([]float32, n)...)
	} else {
		var n int
		n, err = io.ReadFull(f.in, f.buffer[:min(f.left, len(f.buffer))])
		f.left -= n
		dst = f.format.mix(dst, f.buffer[:n], &f.mixer)
	}
	f.position += int64(len(dst) - before)
	return dst, err
}

// nextTag reads the header of a tag, and skips the tag unless it is audio.
func (f *flvReader) nextTag() error {
	const fileHeaderSize, backPointerSize, tagHeaderSize, audioTag, stereoFlag = 9, 4, 11, 8, 1
	skip := backPointerSize
	if !f.begun {
		f.begun = true
		skip += fileHeaderSize
	}
	h := f.buffer[:skip+tagHeaderSize]
	if _, err := io.ReadFull(f.in, h); err != nil {
		return err
	}
	h = h[skip:]
	uint24 := func(b []byte) int { return int(b[0])<<16 | int(b[1])<<8 | int(b[2]) }
	size := uint24(h[1:])
	if h[0] != audioTag || size == 0 {
		_, err := f.in.Discard(size)
		return err
	}
	flags, err := f.in.ReadByte()
	if err != nil {
		return err
	}
	f.left = size - 1
	f.format = pcmFormat{channels: 1 + int(flags&stereoFlag), width: 2, sample: signed}
	at := time.Duration(int64(h[7])<<24|int64(uint24(h[4:]))) * time.Millisecond
	switch gap := samplesIn(at) - f.shift - f.position - f.gap; {
	case gap < samplesIn(minGap):
	case f.silence+gap > samplesIn(maxSilence):
		f.shift += gap
		f.closedGap = true
	default:
		f.gap += gap
		f.silence += gap
	}
	return nil
}

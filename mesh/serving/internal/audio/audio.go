// Package audio decodes recordings to one channel at a chosen sample rate.
//
// It decodes WAV, FLAC and most MP3 itself, and has an installed ffmpeg decode the formats of phones and browsers.
// Files are untrusted. They are decoded as they are read, so memory does not grow with their length. A Reader is not
// safe for concurrent use.
package audio

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"os/exec"
)

// The resampler's work for each sample grows with the ratio of the rates, so the input's rate is bounded.
const minRate, maxRate = 1_000, 768_000

// A decoder appends the next samples of a file to dst, mixed to one channel and scaled to [-1, 1]. It returns io.EOF
// after the last, or errNewRate if the rest of the file needs another decoder.
type decoder func(dst []float32) ([]float32, error)

var errNewRate = errors.New("the sample rate changes")

// A Reader yields little-endian 16-bit samples.
type Reader struct {
	in        *bufio.Reader
	rate      int
	parts     int       // of the file so far, each with its own decoder
	child     *exec.Cmd // ffmpeg, while it runs
	format    string
	decode    decoder
	resampler *resampler
	block     []float32
	pending   bytes.Buffer
	err       error
}

// NewReader recognises a file's format by its contents, and converts it to rate samples a second.
// The caller must close the reader.
func NewReader(file io.Reader, rate int) (*Reader, error) {
	r := &Reader{in: bufio.NewReaderSize(file, 64<<10), rate: rate}
	if err := r.start(); err != nil {
		return nil, err
	}
	return r, nil
}

// Close ends a decoder that has not reached the end of the file.
func (r *Reader) Close() {
	if r.child != nil {
		_, _ = r.child.Process.Kill(), r.child.Wait() // Its result no longer matters.
		r.child = nil
	}
}

// start opens a decoder at the current position.
func (r *Reader) start() (err error) {
	const maxParts = 100 // Each may start a process.
	if r.parts++; r.parts > maxParts {
		return r.invalid(errors.New("its sample rate changes too often"))
	}
	in := r.in
	tagged := skipTags(in)
	magic, _ := in.Peek(12) // A shorter file matches no format.
	var open func(*bufio.Reader) (decoder, int, error)
	switch name, demuxer := ffmpegFormat(magic); {
	case demuxer != "":
		r.format, open = name, func(in *bufio.Reader) (decoder, int, error) { return r.openFFmpeg(in, demuxer) }
	case bytes.HasSuffix(magic, []byte("WAVE")) && (string(magic[:4]) == "RIFF" || string(magic[:4]) == "RF64"):
		r.format, open = "WAV", openWAV
	case bytes.HasPrefix(magic, []byte("fLaC")):
		r.format, open = "FLAC", openFLAC
	case tagged || len(magic) > 1 && magic[0] == 0xff && magic[1]&0xe6 == 0xe2: // the sync word of layer III
		r.format, open = "MP3", openMP3
	default:
		return errors.New("the format is not WAV, MP3, FLAC, M4A, AAC, WebM or Ogg; " +
			"convert it, as with ffmpeg -i FILE audio.flac")
	}
	var from int
	err = contain(func() (err error) {
		r.decode, from, err = open(in)
		return err
	})
	if err == nil && (from < minRate || from > maxRate) {
		err = fmt.Errorf("the sample rate is %d Hz, want %d to %d", from, minRate, maxRate)
	}
	if err != nil {
		return r.invalid(err)
	}
	r.resampler = newResampler(from, r.rate)
	return nil
}

// skipTags skips ID3v2 tags, and reports whether there were any. The MP3 library would allocate their declared size.
func skipTags(in *bufio.Reader) (found bool) {
	const headerSize = 10
	for {
		h, _ := in.Peek(headerSize)
		if len(h) < headerSize || string(h[:3]) != "ID3" {
			return found
		}
		size := 0
		for _, b := range h[6:] {
			size = size<<7 | int(b&0x7f)
		}
		_, _ = in.Discard(headerSize + size) // After a truncated tag, the decoder finds no audio.
		found = true
	}
}

// contain turns a panic into an error, because the libraries index their tables with fields of a damaged file.
func contain(do func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = errors.New("a frame is damaged")
		}
	}()
	return do()
}

func (r *Reader) invalid(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errors.New("it is truncated")
	}
	return fmt.Errorf("invalid or unsupported %s file: %v", r.format, err)
}

// Read implements io.Reader. An error other than io.EOF describes what is wrong with the file.
func (r *Reader) Read(p []byte) (int, error) {
	for r.pending.Len() == 0 && r.err == nil {
		r.fill()
	}
	if r.pending.Len() == 0 {
		return 0, r.err
	}
	return r.pending.Read(p)
}

func (r *Reader) fill() {
	err := contain(func() (err error) {
		r.block, err = r.decode(r.block[:0])
		return err
	})
	if err != nil && err != io.EOF && err != errNewRate {
		r.err = r.invalid(err)
		return
	}
	r.err = err
	out := r.pending.AvailableBuffer()
	r.resampler.write(r.block, err != nil, func(v float32) {
		out = binary.LittleEndian.AppendUint16(out, uint16(int16(min(max(math.Round(float64(v)*(1<<15)),
			math.MinInt16), math.MaxInt16))))
	})
	r.pending.Write(out)
	if err == errNewRate {
		r.err = r.start()
	}
}

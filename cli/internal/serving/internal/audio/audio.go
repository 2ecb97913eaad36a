// Package audio decodes recordings to one channel at a chosen sample rate.
//
// It decodes WAV, FLAC and most MP3 itself, and has an installed ffmpeg decode every other format.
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
	"strings"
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
	format    string    // empty if only ffmpeg knows it
	ignored   []string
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

// CheckWhole decodes a file, and returns an error if a Reader would fail or leave out a part. It rewinds the file.
// Decoding costs little beside a transcription, which is paid for.
func CheckWhole(file io.ReadSeeker, rate int) error {
	r, err := NewReader(file, rate)
	if err != nil {
		return err
	}
	defer r.Close()
	if _, err := io.Copy(io.Discard, r); err != nil {
		return err
	}
	if len(r.ignored) > 0 {
		return fmt.Errorf("a transcript would leave out %s; for the rest, convert the file with ffmpeg -i FILE clean.flac",
			strings.Join(r.ignored, ", and "))
	}
	_, err = file.Seek(0, io.SeekStart)
	return err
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
	open := r.chooseDecoder()
	if open == nil {
		return fmt.Errorf("%s; install ffmpeg where meshctl runs, or convert the file to FLAC", unknownFormat)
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

// An opener reads the header of a file, and returns its decoder and its sample rate.
type opener func(*bufio.Reader) (decoder, int, error)

const unknownFormat = "the format is not WAV, MP3, FLAC or another that an installed ffmpeg reads"

// chooseDecoder sets the name of the format at the current position, if it has one, and returns its opener. It returns
// nil for an unknown format if ffmpeg is not installed.
func (r *Reader) chooseDecoder() opener {
	tagged := skipTags(r.in)
	magic, _ := r.in.Peek(12) // A shorter file matches no format.
	name, demuxer := ffmpegFormat(magic)
	external := func(in *bufio.Reader) (decoder, int, error) { return r.openFFmpeg(in, demuxer) }
	var own opener
	switch {
	case demuxer != "":
		r.format = name
		return external
	case bytes.HasSuffix(magic, []byte("WAVE")) && (string(magic[:4]) == "RIFF" || string(magic[:4]) == "RF64"):
		r.format, own = "WAV", openWAV
	case bytes.HasPrefix(magic, []byte("fLaC")):
		r.format, own = "FLAC", openFLAC
	case tagged || len(magic) > 1 && magic[0] == 0xff && magic[1]&0xe6 == 0xe2: // the sync word of layer III
		r.format, own = "MP3", openMP3
	}
	if (own == nil || r.parts == 1 && r.refusesStart(own)) && hasFFmpeg() {
		return external
	}
	return own
}

// refusesStart reports whether a decoder fails on the start of the file, as it does for a rare encoding. It consumes
// nothing, so that ffmpeg can still have the whole file.
func (r *Reader) refusesStart(open opener) bool {
	start, _ := r.in.Peek(r.in.Size()) // The file may be shorter.
	err := contain(func() error {
		decode, _, err := open(bufio.NewReader(bytes.NewReader(start)))
		if err == nil {
			_, err = decode(nil)
		}
		return err
	})
	return err != nil && err != errNewRate && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF)
}

// Ignored describes the parts of the file that were left out. It is complete once Read has returned io.EOF.
func (r *Reader) Ignored() []string { return r.ignored }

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
	if r.format == "" {
		return fmt.Errorf("%s: %v", unknownFormat, err)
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

package audio

import (
	"bufio"
	"bytes"
	"io"

	"github.com/hajimehoshi/go-mp3"
)

func openMP3(in *bufio.Reader) (decoder, int, error) {
	const frameSize = 4 // The library always yields two channels of 16 bits.
	head, _ := in.Peek(256)
	skip := frameSize * leadingSilence(head)
	d, err := mp3.NewDecoder(in)
	if err != nil {
		return nil, 0, err
	}
	buffer := make([]byte, frameSize*1152) // Each Read then decodes exactly one MPEG frame.
	var m mixer
	return func(dst []float32) ([]float32, error) {
		n, err := d.Read(buffer)
		skipped := min(skip, n)
		skip -= skipped
		if err == nil && atEndOfMP3(in) {
			err = io.EOF
		} else if next := nextRate(in); err == nil && next != 0 && next != d.SampleRate() {
			err = errNewRate
		}
		return pcmFormat{channels: 2, width: 2, sample: signed}.mix(dst, buffer[skipped:n], &m), err
	}, d.SampleRate(), nil
}

// lowRateFrames reads frames of MPEG 2.5 until the rate changes, at which point ffmpeg would lose samples.
type lowRateFrames struct {
	in   *bufio.Reader
	rate int
	left int // bytes of the current frame
}

func (f *lowRateFrames) Read(p []byte) (int, error) {
	kilobits := [16]int{0, 8, 16, 24, 32, 40, 48, 56, 64, 80, 96, 112, 128, 144, 160}
	for f.left == 0 {
		if atEndOfMP3(f.in) {
			return 0, io.EOF
		}
		rate := nextRate(f.in)
		switch h, _ := f.in.Peek(3); {
		case rate == 0 || kilobits[h[2]>>4] == 0:
			_, _ = f.in.Discard(1) // This byte is buffered, and starts no frame.
		case rate != f.rate:
			return 0, io.EOF
		default:
			f.left = 72_000*kilobits[h[2]>>4]/rate + int(h[2]>>1&1)
		}
	}
	n, err := f.in.Read(p[:min(len(p), f.left)])
	f.left -= n
	return n, err
}

// nextRate returns the sample rate in the header of the next frame, or zero if no such header follows.
func nextRate(in *bufio.Reader) int {
	h, _ := in.Peek(3)
	if len(h) < 3 || h[0] != 0xff || h[1]&0xe6 != 0xe2 {
		return 0
	}
	factorOfVersion := [4]int{1, 0, 2, 4}
	return [4]int{11_025, 12_000, 8_000}[h[2]>>2&3] * factorOfVersion[h[1]>>3&3]
}

// atEndOfMP3 skips the tags after a frame, in which the library could mistake a picture for audio. It reports whether
// only tags remain.
func atEndOfMP3(in *bufio.Reader) bool {
	const id3v1Size = 128
	if next, _ := in.Peek(id3v1Size); len(next) == id3v1Size && string(next[:3]) == "TAG" {
		_, _ = in.Discard(id3v1Size) // These bytes are buffered.
	}
	skipTags(in)
	next, _ := in.Peek(8)
	return len(next) == 0 || string(next) == "APETAGEX"
}

// leadingSilence returns the number of samples that precede the recording, given the start of the first frame. LAME and
// FFmpeg fill that frame with a Xing header, which gives the encoder's delay.
func leadingSilence(frame []byte) int {
	const decoderDelay, longestSideInfo = 529, 38
	at := max(bytes.Index(frame, []byte("Xing")), bytes.Index(frame, []byte("Info")))
	if len(frame) < 256 || at < 4 || at > longestSideInfo {
		return 0
	}
	samples := 576
	if isMPEG1 := frame[1]&0x08 != 0; isMPEG1 {
		samples = 1152
	}
	flags, lame := frame[at+7], at+8
	for bit, size := range []int{4, 4, 100, 4} { // optional fields: frames, bytes, seek table and quality
		lame += size * int(flags>>bit&1)
	}
	if frame[lame] == 0 {
		return samples
	}
	return samples + int(frame[lame+21])<<4 + int(frame[lame+22])>>4 + decoderDelay
}

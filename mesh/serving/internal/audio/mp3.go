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
	return func(dst []float32) ([]float32, error) {
		n, err := d.Read(buffer)
		skipped := min(skip, n)
		skip -= skipped
		if err == nil && atEndOfMP3(in) {
			err = io.EOF
		}
		return pcmFormat{channels: 2, width: 2, sample: signed}.mix(dst, buffer[skipped:n]), err
	}, d.SampleRate(), nil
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

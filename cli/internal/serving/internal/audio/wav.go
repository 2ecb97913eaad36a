package audio

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
)

// These are the format tags of WAV files.
const (
	wavPCM        = 1
	wavFloat      = 3
	wavALaw       = 6
	wavMuLaw      = 7
	wavExtensible = 0xfffe // the real tag starts the chunk's SubFormat field
)

const maxChannels = 64

// A pcmFormat describes interleaved samples.
type pcmFormat struct {
	channels, width int // width is the bytes in a sample
	sample          func([]byte) float64
}

// mix appends one sample for each whole frame in b.
func (f pcmFormat) mix(dst []float32, b []byte, m *mixer) []float32 {
	for ; len(b) >= f.width; b = b[f.width:] {
		v := f.sample(b[:f.width])
		if math.IsNaN(v) {
			v = 0
		}
		m.samples = append(m.samples, min(max(v, -1), 1))
	}
	return m.mix(dst, f.channels)
}

// decoder reads samples until r ends.
func (f pcmFormat) decoder(r io.Reader) decoder {
	buffer := make([]byte, 1024*f.channels*f.width)
	var m mixer
	return func(dst []float32) ([]float32, error) {
		n, err := io.ReadFull(r, buffer)
		if err == io.ErrUnexpectedEOF {
			err = io.EOF
		}
		return f.mix(dst, buffer[:n], &m), err
	}
}

func openWAV(in *bufio.Reader) (_ decoder, rate int, err error) {
	var format pcmFormat
	for skip := int64(len("RIFF....WAVE")); ; {
		var chunk struct {
			ID   [4]byte
			Size uint32
		}
		if _, err := io.CopyN(io.Discard, in, skip); err != nil {
			return nil, 0, err
		}
		if err := binary.Read(in, binary.LittleEndian, &chunk); err != nil {
			return nil, 0, err
		}
		size := int64(chunk.Size)
		skip = size + size%2
		switch string(chunk.ID[:]) {
		case "fmt ":
			b, _ := in.Peek(int(min(size, 40))) // parseWAVFormat checks the length.
			if format, rate, err = parseWAVFormat(b); err != nil {
				return nil, 0, err
			}
		case "data":
			if format.sample == nil {
				return nil, 0, errors.New("the samples come before their format")
			}
			// A program that writes to a pipe cannot fill in the size, and leaves zero or a huge number.
			if size == 0 || size == math.MaxUint32 {
				size = math.MaxInt64
			}
			return format.decoder(io.LimitReader(in, size)), rate, nil
		}
	}
}

func parseWAVFormat(b []byte) (f pcmFormat, rate int, err error) {
	if len(b) < 16 {
		return f, 0, io.ErrUnexpectedEOF
	}
	field := func(at int) int { return int(binary.LittleEndian.Uint16(b[at:])) }
	tag, bits := field(0), field(14)
	if tag == wavExtensible && len(b) >= 26 {
		tag = field(24)
	}
	if f.channels = field(2); f.channels < 1 || f.channels > maxChannels {
		return f, 0, fmt.Errorf("it has %d channels, want 1 to %d", f.channels, maxChannels)
	}
	switch f.width = (bits + 7) / 8; {
	case tag == wavPCM && f.width == 1:
		f.sample = func(b []byte) float64 { return (float64(b[0]) - 128) / 128 }
	case tag == wavPCM && f.width >= 2 && f.width <= 4:
		f.sample = signed
	case tag == wavFloat && bits == 32:
		f.sample = func(b []byte) float64 { return float64(math.Float32frombits(binary.LittleEndian.Uint32(b))) }
	case tag == wavFloat && bits == 64:
		f.sample = func(b []byte) float64 { return math.Float64frombits(binary.LittleEndian.Uint64(b)) }
	case tag == wavALaw && bits == 8:
		f.sample = aLaw
	case tag == wavMuLaw && bits == 8:
		f.sample = muLaw
	default:
		err = fmt.Errorf("it has encoding %#x with %d bits, want PCM, floating point, A-law or μ-law", tag, bits)
	}
	return f, int(binary.LittleEndian.Uint32(b[4:])), err
}

// signed decodes a little-endian integer of up to four bytes.
func signed(b []byte) float64 {
	var v uint32
	for _, x := range b {
		v = v>>8 | uint32(x)<<24
	}
	return float64(int32(v)) / (1 << 31)
}

// aLaw and muLaw expand the logarithmic samples of telephony, as defined in ITU-T G.711.
func aLaw(b []byte) float64 {
	code := b[0] ^ 0x55
	v := int(code&0x0f)<<4 + 8
	if exponent := code >> 4 & 7; exponent > 0 {
		v = (v + 0x100) << (exponent - 1)
	}
	if code&0x80 == 0 {
		v = -v
	}
	return float64(v) / (1 << 15)
}

func muLaw(b []byte) float64 {
	const bias = 0x84
	code := ^b[0]
	v := (int(code&0x0f)<<3+bias)<<(code>>4&7) - bias
	if code&0x80 != 0 {
		v = -v
	}
	return float64(v) / (1 << 15)
}

package audio

import (
	"bufio"
	"cmp"
	"errors"
	"io"

	"github.com/mewkiz/flac/frame"
	"github.com/mewkiz/flac/meta"
)

// readStreamInfo reads the metadata of a FLAC file. It parses only the STREAMINFO block, because the library trusts
// the lengths in the others.
func readStreamInfo(in *bufio.Reader) (info *meta.StreamInfo, err error) {
	_, err = in.Discard(len("fLaC"))
	for last := false; !last && err == nil; {
		var block *meta.Block
		if block, err = meta.New(in); err != nil {
			break
		}
		last = block.IsLast
		if block.Type == meta.TypeStreamInfo {
			err = block.Parse()
			info, _ = block.Body.(*meta.StreamInfo)
		}
		err = cmp.Or(err, block.Skip())
	}
	if err == nil && info == nil {
		err = errors.New("it has no STREAMINFO block")
	}
	return info, err
}

func openFLAC(in *bufio.Reader) (decoder, int, error) {
	info, err := readStreamInfo(in)
	if err != nil {
		return nil, 0, err
	}
	var decoded uint64
	var m mixer
	return func(dst []float32) ([]float32, error) {
		if info.NSamples > 0 && decoded >= info.NSamples { // Zero means unknown. A tag may follow the last frame.
			return dst, io.EOF
		}
		if _, err := in.Peek(1); err == io.EOF && info.NSamples == 0 {
			return dst, io.EOF
		}
		f, err := frame.New(in)
		if err == nil {
			f.BitsPerSample = cmp.Or(f.BitsPerSample, info.BitsPerSample)
			err = f.Parse()
		}
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return dst, err
		}
		scale := 1 / float64(int64(1)<<(f.BitsPerSample-1))
		for i := range f.Subframes[0].Samples {
			for _, channel := range f.Subframes {
				m.samples = append(m.samples, float64(channel.Samples[i])*scale)
			}
		}
		decoded += uint64(f.BlockSize)
		return m.mix(dst, len(f.Subframes)), nil
	}, int(info.SampleRate), nil
}

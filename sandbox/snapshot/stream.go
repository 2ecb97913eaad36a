package snapshot

import (
	"context"
	"io"
	"slices"
)

// ReadStream returns a snapshot's State, and the contents of the stream with the given name if it has one.
func ReadStream(ctx context.Context, r io.Reader, name string) (_ State, contents []byte, _ error) {
	in, s, err := NewReader(r)
	i := slices.IndexFunc(s.Streams, func(x Stream) bool { return x.Name == name })
	if err != nil || i < 0 {
		return s, nil, err
	}
	from := contentCopier{expander{r: in}, ctx.Err, make([]byte, buffered), s.Memory + MaxStreams}
	skip := s.Memory
	for _, x := range s.Streams[:i] {
		skip += x.Size
	}
	if err := from.pass(skip, func([]byte) {}); err != nil {
		return s, nil, err
	}
	err = from.pass(s.Streams[i].Size, func(p []byte) { contents = append(contents, p...) })
	return s, contents, err
}

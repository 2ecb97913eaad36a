package check

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"

	"lukechampine.com/blake3"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
)

// A host is the sandbox.Host of a recomputation. It keeps only the hashes of the outputs.
type host struct {
	*taskspec.Files
	inline            []byte // an input that is not in the store, such as events that came in the manifest
	inlineName        string
	outputs           map[string]*blake3.Hasher
	opening, snapshot io.Writer
	message           func(trace.Digest) ([]byte, error) // nil unless the trace has digests
}

func newHost(store *blob.Store, inline []byte) *host {
	// A worker may cache a blob by its name, so the name must follow from the bytes.
	name := fmt.Sprintf("inline-%.16x", sha256.Sum256(inline))
	return &host{Files: taskspec.NewFiles(store), inline: inline, inlineName: name, outputs: map[string]*blake3.Hasher{}}
}

// events returns the input that holds the events of a trace.
func (h *host) events(t record.Trace) sandbox.Input {
	if t.Events.Size > 0 {
		return h.RegisterForeign(t.Events)
	}
	return h.inlineInput()
}

func (h *host) inlineInput() sandbox.Input {
	return sandbox.Input{Blob: h.inlineName, Size: int64(len(h.inline))}
}

// Open implements sandbox.Host.
func (h *host) Open(name string) (io.ReaderAt, error) {
	if name == h.inlineName {
		return bytes.NewReader(h.inline), nil
	}
	if d, ok := trace.DigestNamed(name); ok && h.message != nil {
		data, err := h.message(d)
		return bytes.NewReader(data), err
	}
	return h.Files.Open(name)
}

// reader returns the contents of an input. It is valid until the host opens another.
func (h *host) reader(in sandbox.Input) (io.Reader, error) {
	at, err := h.Open(in.Blob)
	return io.NewSectionReader(at, in.Offset, in.Size), err
}

// Create implements sandbox.Host.
func (h *host) Create(name string) (io.WriteCloser, error) {
	switch name {
	case sandbox.Opening:
		return nopCloser{h.opening}, nil
	case sandbox.Snapshot:
		return nopCloser{h.snapshot}, nil
	}
	h.outputs[name] = blake3.New(32, nil)
	return nopCloser{h.outputs[name]}, nil
}

// Event implements sandbox.Host.
func (*host) Event(sandbox.Event) {}

type nopCloser struct{ io.Writer }

// Close implements io.Closer.
func (nopCloser) Close() error { return nil }

// storeEncrypted returns a writer that encrypts into a blob. The returned function ends the blob and waits until it is
// stored. It leaves the blob zero if that fails or nothing was written.
func storeEncrypted(ctx context.Context, store *blob.Store, into *record.Blob) (_ io.Writer, wait func() error) {
	var key [32]byte
	rand.Read(key[:])
	in, out := io.Pipe()
	done := make(chan error, 1)
	go func() {
		ref, size, err := store.Put(ctx, in)
		in.CloseWithError(err)
		if err == nil && size > 0 {
			*into = record.Blob{Ref: ref, Size: uint64(size), Key: key[:]}
		}
		done <- err
	}()
	return blob.Encrypt(key, out), func() error {
		out.Close()
		return <-done
	}
}

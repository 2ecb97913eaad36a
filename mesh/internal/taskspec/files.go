package taskspec

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
)

// Files holds the blobs that one run may read.
type Files struct {
	store  *blob.Store
	named  map[string]record.Blob
	opened []opened // LRU cache of open blobs, most recently used last
}

// NewFiles returns an empty set of the store's blobs. The caller must call Close.
func NewFiles(store *blob.Store) *Files { return &Files{store: store, named: map[string]record.Blob{}} }

// Register makes a blob available to the worker. The worker refers to the blob by the first half of its
// hash, which is long enough to be unique among one tenant's blobs.
func (f *Files) Register(b record.Blob) sandbox.Input {
	name := b.Ref.String()[:26]
	f.named[name] = b
	return sandbox.Input{Blob: name, Size: int64(b.Size)}
}

// RegisterForeign makes a blob that a provider has named available to the worker. Unlike in Register, the worker's name
// for it also depends on the key, so the blob cannot take the place of another with the same hash.
func (f *Files) RegisterForeign(b record.Blob) sandbox.Input {
	name := fmt.Sprintf("foreign-%.16x", sha256.Sum256(slices.Concat(b.Ref[:], b.Key)))
	f.named[name] = b
	return sandbox.Input{Blob: name, Size: int64(b.Size)}
}

// RegisterMessage makes a durable service's large request available by the name of its digest.
func (f *Files) RegisterMessage(m record.Message) { f.named[trace.Digest(m.Digest).Name()] = m.Blob }

// Open implements sandbox.Host.
func (f *Files) Open(name string) (io.ReaderAt, error) {
	b, ok := f.named[name]
	if !ok {
		return nil, fmt.Errorf("unknown blob %.20q", name)
	}
	return f.Read(b)
}

// maxOpened is the size of a run's LRU cache of open blobs. A worker may read chunks from thousands of files. Keeping
// them all open would exhaust file descriptors, and reopening a blob for each chunk would verify its hashes
// repeatedly.
const maxOpened = 32

type opened struct {
	ref record.Ref
	*blob.Reader
}

// Read returns a reader of b's decrypted content. The reader is valid until the next call.
func (f *Files) Read(b record.Blob) (io.ReaderAt, error) {
	if b.Size == 0 {
		return bytes.NewReader(nil), nil
	}
	if b.Key != nil && len(b.Key) != 32 {
		return nil, fmt.Errorf("%w: a blob's key has %d bytes, want 32", ErrBody, len(b.Key))
	}
	at, err := f.reader(b.Ref)
	if err != nil || b.Key == nil {
		return at, err
	}
	return blob.Decrypt(at, [32]byte(b.Key)), nil
}

func (f *Files) reader(ref record.Ref) (*blob.Reader, error) {
	if i := slices.IndexFunc(f.opened, func(o opened) bool { return o.ref == ref }); i >= 0 {
		o := f.opened[i]
		f.opened = append(slices.Delete(f.opened, i, i+1), o)
		return o.Reader, nil
	}
	at, err := f.store.Get(ref)
	if err != nil {
		return nil, err
	}
	if len(f.opened) == maxOpened {
		f.opened[0].Close()
		f.opened = slices.Delete(f.opened, 0, 1)
	}
	f.opened = append(f.opened, opened{ref, at})
	return at, nil
}

// Close closes the open blobs.
func (f *Files) Close() {
	for _, o := range f.opened {
		o.Close()
	}
	f.opened = nil
}

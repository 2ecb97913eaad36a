package provider

import (
	"bytes"
	"fmt"
	"io"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
)

// maxOpened is the size of a run's LRU cache of open blobs. A worker may read chunks from thousands of files. Keeping
// them all open would exhaust file descriptors, and reopening a blob for each chunk would verify its hashes
// repeatedly.
const maxOpened = 32

type opened struct {
	ref record.Ref
	*blob.Reader
}

// openBlob returns a reader of b's decrypted content. The reader is valid until the next call.
func (r *run) openBlob(b record.Blob) (io.ReaderAt, error) {
	if b.Size == 0 {
		return bytes.NewReader(nil), nil
	}
	if b.Key != nil && len(b.Key) != 32 {
		return nil, fmt.Errorf("%w: a blob's key has %d bytes, want 32", errBody, len(b.Key))
	}
	at, err := r.reader(b.Ref)
	if err != nil || b.Key == nil {
		return at, err
	}
	return blob.Decrypt(at, [32]byte(b.Key)), nil
}

func (r *run) reader(ref record.Ref) (*blob.Reader, error) {
	if i := slices.IndexFunc(r.opened, func(o opened) bool { return o.ref == ref }); i >= 0 {
		o := r.opened[i]
		r.opened = append(slices.Delete(r.opened, i, i+1), o)
		return o.Reader, nil
	}
	at, err := r.p.cfg.Blobs.Get(ref)
	if err != nil {
		return nil, err
	}
	if len(r.opened) == maxOpened {
		r.opened[0].Close()
		r.opened = slices.Delete(r.opened, 0, 1)
	}
	r.opened = append(r.opened, opened{ref, at})
	return at, nil
}

// close stops snapshot uploads and closes the run's open blobs.
func (r *run) close() {
	r.stop()
	r.resender.Wait()
	r.senders.Wait()
	for _, o := range r.opened {
		o.Close()
	}
	r.opened = nil
}

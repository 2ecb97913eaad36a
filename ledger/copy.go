package ledger

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger/frame"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// A Copy holds the leaves of a log up to a signed tree head. It has no state and no indexes, so it costs a desktop
// little. Its leaves are only appended, and its head is replaced after they are durable, so ReadCopy can read it while
// it grows. A Copy is not safe for concurrent use.
type Copy struct {
	dir    string
	leaves *os.File
	head   tree.Head
	edge   tree.CompactRange // of head
	end    int64             // bytes in the leaves of head
}

const (
	copyLeavesName = "leaves"
	copyHeadName   = "head.cbor"
)

// copyCodec frames a leaf, whose length fits in the 16 bits of a bundle.
var copyCodec = frame.Codec{MaxSize: 1<<16 + 8}

// ErrDiverged is returned for a tree head whose log contradicts a Copy.
var ErrDiverged = errors.New("the keepers' ledger contradicts this copy")

type copyHead struct {
	Size uint64     `cbor:"1,keyasint"`
	Root record.Ref `cbor:"2,keyasint"`
	Note string     `cbor:"3,keyasint"`
}

// OpenCopy opens or creates a Copy, and verifies its leaves against its head. If they differ, the error is ErrCorrupt.
func OpenCopy(dir string) (*Copy, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	head, err := CopyHead(dir)
	if err != nil && !isNotExist(err) {
		return nil, err
	}
	c := &Copy{dir: dir, head: head}
	if c.leaves, err = os.OpenFile(filepath.Join(dir, copyLeavesName), os.O_RDWR|os.O_CREATE, 0o600); err != nil {
		return nil, err
	}
	c.edge, c.end, err = c.hashPrefix(head.Size)
	if err == nil && head.Size > 0 && c.edge.Root() != head.Root {
		err = fmt.Errorf("%w: the leaves in %s do not match their tree head", ErrCorrupt, dir)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// Close closes the copy's files.
func (c *Copy) Close() error { return c.leaves.Close() }

// Size returns the number of entries.
func (c *Copy) Size() uint64 { return c.head.Size }

// hashPrefix returns the compact range of the first leaves, and the number of bytes that they take.
func (c *Copy) hashPrefix(size uint64) (edge tree.CompactRange, end int64, _ error) {
	file := io.NewSectionReader(c.leaves, 0, 1<<62)
	buffered := bufio.NewReader(file)
	for index := range size {
		leaf, err := readCopiedLeaf(buffered, index)
		if err != nil {
			return nil, 0, err
		}
		edge.Add(index, leaf)
	}
	read, err := file.Seek(0, io.SeekCurrent)
	return edge, read - int64(buffered.Buffered()), err
}

func readCopiedLeaf(r io.Reader, index uint64) (leaf []byte, _ error) {
	if err := copyCodec.Read(r, &leaf); err != nil {
		return nil, fmt.Errorf("%w: entry %d of the copy: %w", ErrCorrupt, index, err)
	}
	return leaf, nil
}

// Extend brings the copy up to a head whose signatures the caller has verified. It takes the missing leaves from next,
// which starts at Size. An older head of the same log changes nothing, and neither does any error.
func (c *Copy) Extend(head tree.Head, next iter.Seq2[[]byte, error]) error {
	if head.Size <= c.head.Size {
		return c.checkOlder(head)
	}
	file := io.NewOffsetWriter(c.leaves, c.end)
	buffered := bufio.NewWriter(file)
	edge, size := append(tree.CompactRange(nil), c.edge...), c.head.Size
	for leaf, err := range next {
		if err == nil {
			err = copyCodec.Write(buffered, nil, leaf)
		}
		if err != nil {
			return err
		}
		edge.Add(size, leaf)
		if size++; size == head.Size {
			break
		}
	}
	switch {
	case size < head.Size:
		return io.ErrUnexpectedEOF
	case edge.Root() != head.Root:
		return ErrDiverged
	}
	if err := errors.Join(buffered.Flush(), c.leaves.Sync()); err != nil {
		return err
	}
	encoded, err := record.Encode(copyHead(head))
	if err == nil {
		err = writeFile(vfs.Default, c.dir, copyHeadName, encoded)
	}
	if err != nil {
		return err
	}
	written, err := file.Seek(0, io.SeekCurrent)
	c.head, c.edge, c.end = head, edge, c.end+written
	return err
}

func (c *Copy) checkOlder(head tree.Head) (err error) {
	edge := c.edge
	if head.Size < c.head.Size {
		edge, _, err = c.hashPrefix(head.Size)
	}
	if err == nil && edge.Root() != head.Root {
		return ErrDiverged
	}
	return err
}

// CopyHead returns the head of the Copy in a directory, without verifying it.
func CopyHead(dir string) (tree.Head, error) {
	encoded, err := readFile(vfs.Default, filepath.Join(dir, copyHeadName))
	if err != nil {
		return tree.Head{}, err
	}
	var head copyHead
	if err := record.Decode(encoded, &head); err != nil {
		return tree.Head{}, fmt.Errorf("%w: the tree head in %s: %w", ErrCorrupt, dir, err)
	}
	return tree.Head(head), nil
}

// ReadCopy yields the first entries of the Copy in a directory, up to the size of its CopyHead. The caller must verify
// them against that head.
func ReadCopy(dir string, size uint64) iter.Seq2[Row, error] {
	return func(yield func(Row, error) bool) {
		file, err := os.Open(filepath.Join(dir, copyLeavesName))
		if err != nil {
			yield(Row{}, err)
			return
		}
		defer file.Close()
		buffered := bufio.NewReader(file)
		for index := range size {
			raw, err := readCopiedLeaf(buffered, index)
			var leaf record.Leaf
			if err == nil {
				leaf, err = record.OpenLeaf(raw)
			}
			if !yield(Row{Index: index, Time: leaf.Time, Entry: leaf.Entry, Leaf: raw}, err) || err != nil {
				return
			}
		}
	}
}

package relaylog

import (
	"bufio"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"io"
	"os"

	"idlemesh/ledger/record"
	"idlemesh/sandbox/trace"
)

// A Journal is the write-ahead log of a Log, which serialises its use. Each record is a length, its complement, and an
// entry under AES-GCM.
type Journal struct {
	Path string   // the journal's file, which is empty at first
	Key  [32]byte // random
}

// An entry is one change to a log: a message, a response, or only a chunk.
type entry struct {
	Lease   record.Ref   `cbor:"1,keyasint,omitzero"`
	Request trace.Digest `cbor:"2,keyasint,omitzero"`
	// Message is empty if the log already has the message, or if Chunk contains it.
	Message []byte `cbor:"3,keyasint,omitempty"`
	// Chunk holds all messages that were in no chunk before.
	Chunk    *record.Blob `cbor:"4,keyasint,omitempty"`
	Response trace.Digest `cbor:"5,keyasint,omitzero"`
	Index    int          `cbor:"6,keyasint,omitempty"` // which of the lease's messages Response answers
}

func (e entry) isResponse() bool { return e.Response != trace.Digest{} }

const headerSize = 8

var errDamaged = errors.New("the journal is damaged")

func (j *Journal) aead() cipher.AEAD {
	block, _ := aes.NewCipher(j.Key[:]) // Neither call can fail with a key of this size.
	aead, _ := cipher.NewGCMWithRandomNonce(block)
	return aead
}

// append writes an entry to the journal. An entry for a response is not synced, because nothing depends on it until the
// next message, whose sync covers it.
func (j *Journal) append(e entry) error {
	plain, err := record.Encode(e)
	if err != nil {
		return err
	}
	b := j.aead().Seal(make([]byte, headerSize), nil, plain, nil)
	size := uint32(len(b) - headerSize)
	binary.BigEndian.PutUint32(b, size)
	binary.BigEndian.PutUint32(b[4:], ^size)
	f, err := os.OpenFile(j.Path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err == nil && !e.isResponse() {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// replay calls apply for each entry. It cuts off a last record that a crash has torn, whose message was never sent.
func (j *Journal) replay(apply func(entry)) error {
	f, err := os.OpenFile(j.Path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	r, aead := bufio.NewReader(f), j.aead()
	for end := int64(0); ; {
		sealed, err := readRecord(r)
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return f.Truncate(end)
		}
		if err != nil {
			return err
		}
		var e entry
		plain, err := aead.Open(nil, nil, sealed, nil)
		if err != nil || record.Decode(plain, &e) != nil {
			return errDamaged
		}
		apply(e)
		end += headerSize + int64(len(sealed))
	}
}

// readRecord returns the journal's next record, still encrypted. It returns errDamaged if the two copies of the
// record's length disagree.
func readRecord(r io.Reader) ([]byte, error) {
	var header [headerSize]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return nil, err
	}
	size := binary.BigEndian.Uint32(header[:])
	if size != ^binary.BigEndian.Uint32(header[4:]) {
		return nil, errDamaged
	}
	sealed := make([]byte, size)
	_, err := io.ReadFull(r, sealed)
	return sealed, err
}

func (j *Journal) remove() { _ = os.Remove(j.Path) } // A disk that refuses even this cannot be helped here.

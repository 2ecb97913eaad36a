package blob

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"io"
	"slices"

	"idlemesh/ledger/record"
)

// ContentKey derives the encryption key for some content, as an HMAC of the plaintext's BLAKE3 hash under the owner's
// secret. This is convergent encryption per owner: one owner's identical content is deduplicated, while the same
// content of two owners looks unrelated.
func ContentKey(secret []byte, plain record.Ref) [32]byte {
	m := hmac.New(sha256.New, secret)
	m.Write([]byte("idlemesh blob content key"))
	m.Write(plain[:])
	return [32]byte(m.Sum(nil))
}

// Encrypt returns a writer that encrypts to w with AES-256-CTR, starting at counter zero. A key must encrypt only one
// plaintext (see ContentKey), because reusing the keystream would expose both. There is no authentication tag, since
// the blob's hash authenticates the ciphertext.
func Encrypt(key [32]byte, w io.Writer) io.Writer {
	return &encrypter{stream: cipher.NewCTR(block(key), make([]byte, aes.BlockSize)), w: w}
}

// EncryptReader returns a reader of r's bytes, encrypted with AES-256-CTR from counter zero. As with Encrypt, a key
// must encrypt only one plaintext.
func EncryptReader(key [32]byte, r io.Reader) io.Reader {
	return cipher.StreamReader{S: cipher.NewCTR(block(key), make([]byte, aes.BlockSize)), R: r}
}

// An encrypter is like cipher.StreamWriter, which allocates a copy of every write.
type encrypter struct {
	stream cipher.Stream
	w      io.Writer
	buf    []byte
}

// encryptChunk is the most bytes that an encrypter passes on at once.
const encryptChunk = 64 << 10

func (e *encrypter) Write(p []byte) (n int, err error) {
	for part := range slices.Chunk(p, encryptChunk) {
		e.buf = slices.Grow(e.buf[:0], len(part))[:len(part)]
		e.stream.XORKeyStream(e.buf, part)
		m, err := e.w.Write(e.buf)
		n += m
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// Decrypt returns a reader that decrypts r with random access.
func Decrypt(r io.ReaderAt, key [32]byte) io.ReaderAt { return decrypter{r, block(key)} }

type decrypter struct {
	r io.ReaderAt
	b cipher.Block
}

func (d decrypter) ReadAt(p []byte, off int64) (int, error) {
	n, err := d.r.ReadAt(p, off)
	if n <= 0 {
		return n, err
	}
	var iv [aes.BlockSize]byte
	binary.BigEndian.PutUint64(iv[8:], uint64(off)/aes.BlockSize)
	ctr := cipher.NewCTR(d.b, iv[:])
	var skip [aes.BlockSize]byte
	ctr.XORKeyStream(skip[:off%aes.BlockSize], skip[:off%aes.BlockSize])
	ctr.XORKeyStream(p[:n], p[:n])
	return n, err
}

func block(key [32]byte) cipher.Block {
	b, err := aes.NewCipher(key[:])
	if err != nil {
		panic(err) // unreachable: 32 bytes is a valid AES key size
	}
	return b
}

// PutEncrypted encrypts plain under a new random key, and stores it with put, such as Store.PutBytes.
func PutEncrypted(put func([]byte) (record.Ref, error), plain []byte) (record.Blob, error) {
	var key [32]byte
	rand.Read(key[:])
	encrypted := bytes.NewBuffer(make([]byte, 0, len(plain)))
	_, _ = Encrypt(key, encrypted).Write(plain) // A buffer takes every write.
	ref, err := put(encrypted.Bytes())
	return record.Blob{Ref: ref, Size: uint64(len(plain)), Key: key[:]}, err
}

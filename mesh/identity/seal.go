package identity

import (
	"bytes"
	"crypto/cipher"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"filippo.io/age"
	"filippo.io/age/agessh"
	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/crypto/chacha20poly1305"
	"golang.org/x/crypto/ssh"

	"idlemesh/ledger/record"
)

// Sealed is an encrypted document that only its recipients can read.
type Sealed struct {
	// Wrap is the 32-byte session secret, encrypted with age to the X25519 form of each recipient's Ed25519 key.
	Wrap []byte `cbor:"1,keyasint"`
	// Nonce is 24 random bytes.
	Nonce []byte `cbor:"2,keyasint"`
	// Box is the document encrypted with XChaCha20-Poly1305. The associated data is the hash of Wrap and the context
	// string.
	Box []byte `cbor:"3,keyasint"`
}

// Limits of a sealed document.
const (
	maxDoc        = record.MaxManifest - 1<<20 // A manifest is the largest document.
	maxRecipients = 64
	maxWrap       = 512 + 256*maxRecipients
	maxSealed     = maxDoc + maxWrap + 128
)

// ErrSealed is returned when a document cannot be decrypted because it was sealed for other recipients or another
// context, or was modified.
var ErrSealed = errors.New("cannot decrypt: the data is corrupt, or was encrypted for another key or purpose")

const (
	sessionTTL       = time.Hour
	sessionUses      = 1 << 20
	sessionCacheSize = 1024 // sessions cached by each Sealer and Opener
)

// A Sealer encrypts documents for sets of recipients. It reuses one session key for all documents with the same
// recipients, because wrapping a new key with age costs about a hundred times as much as encrypting a document. The
// reuse is safe, since each recipient may read all of those documents anyway. A session key expires after an hour or
// 2^20 documents.
type Sealer struct {
	mu   sync.Mutex
	live *simplelru.LRU[string, *session]
}

type session struct {
	wrap     []byte
	hash     [32]byte
	aead     cipher.AEAD
	until    time.Time
	usesLeft int
}

// NewSealer returns a Sealer with an empty session cache.
func NewSealer() *Sealer { return &Sealer{live: newSessionCache[string, *session]()} }

// Seal encrypts doc for the given recipients and returns a Sealed in canonical CBOR. The caller can read it only if
// it is a recipient. The context string names the document's purpose; it is not stored, and Open must be given the
// same one. The limits are 23 MiB and 64 recipients.
func (s *Sealer) Seal(doc []byte, context string, to ...record.PublicKey) ([]byte, error) {
	if len(doc) > maxDoc {
		return nil, fmt.Errorf("seal: document has %d bytes, the limit is %d: store it as a blob", len(doc), maxDoc)
	}
	ses, err := s.session(to)
	if err != nil {
		return nil, fmt.Errorf("seal: %w", err)
	}
	nonce := make([]byte, chacha20poly1305.NonceSizeX)
	rand.Read(nonce)
	box := ses.aead.Seal(make([]byte, 0, len(doc)+ses.aead.Overhead()), nonce, doc, associatedData(ses.hash, context))
	return record.Encode(Sealed{Wrap: ses.wrap, Nonce: nonce, Box: box})
}

// The session method returns the encryption session for a set of recipients, and increments its use count.
func (s *Sealer) session(to []record.PublicKey) (*session, error) {
	name, to, err := canonicalRecipients(to)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	ses, ok := s.live.Get(name)
	if !ok || ses.usesLeft == 0 || now.After(ses.until) {
		if ses, err = newSession(to); err != nil {
			return nil, err
		}
		ses.until, ses.usesLeft = now.Add(sessionTTL), sessionUses
		s.live.Add(name, ses)
	}
	ses.usesLeft--
	return ses, nil
}

// canonicalRecipients sorts and deduplicates the recipients. It also returns a cache key for the set.
func canonicalRecipients(to []record.PublicKey) (string, []record.PublicKey, error) {
	to = slices.Clone(to)
	slices.SortFunc(to, func(a, b record.PublicKey) int { return bytes.Compare(a[:], b[:]) })
	to = slices.Compact(to)
	if len(to) == 0 || len(to) > maxRecipients {
		return "", nil, fmt.Errorf("cannot encrypt for %d recipients: want 1 to %d", len(to), maxRecipients)
	}
	name := make([]byte, 0, len(to)*len(to[0]))
	for _, k := range to {
		name = append(name, k[:]...)
	}
	return string(name), to, nil
}

func newSession(to []record.PublicKey) (*session, error) {
	rs := make([]age.Recipient, 0, len(to))
	for _, k := range to {
		r, err := recipient(k)
		if err != nil {
			return nil, fmt.Errorf("recipient %s: %w", k.ID().Short(), err)
		}
		rs = append(rs, r)
	}
	var secret [32]byte
	rand.Read(secret[:])
	var file bytes.Buffer
	w, err := age.Encrypt(&file, rs...)
	if err != nil {
		return nil, err
	}
	if _, err := w.Write(secret[:]); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	aead, err := boxKey(secret[:])
	return &session{wrap: file.Bytes(), hash: sha256.Sum256(file.Bytes()), aead: aead}, err
}

func recipient(k record.PublicKey) (age.Recipient, error) {
	pub, err := ssh.NewPublicKey(ed25519.PublicKey(k[:]))
	if err != nil {
		return nil, err
	}
	//lint:ignore SA1019 The ledger names a node only by its Ed25519 key, so there is no post-quantum key to seal to.
	return agessh.NewEd25519Recipient(pub)
}

func boxKey(secret []byte) (cipher.AEAD, error) {
	k, err := hkdf.Key(sha256.New, secret, nil, "idlemesh sealed document", chacha20poly1305.KeySize)
	if err != nil {
		return nil, err
	}
	return chacha20poly1305.NewX(k)
}

// associatedData returns the AEAD associated data, which binds a ciphertext to its recipients and its context.
func associatedData(wrap [32]byte, context string) []byte {
	b := make([]byte, 0, len(wrap)+8+len(context))
	b = append(b, wrap[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(len(context)))
	return append(b, context...)
}

// An Opener decrypts documents sealed for one key. It caches recent session keys, so further documents of a session
// are cheap to open.
type Opener struct {
	identity age.Identity

	mu       sync.Mutex
	sessions *simplelru.LRU[[32]byte, cipher.AEAD]
}

// NewOpener returns an Opener for documents sealed for k.
func NewOpener(k Key) (*Opener, error) {
	me, err := agessh.NewEd25519Identity(k.priv)
	if err != nil {
		return nil, fmt.Errorf("new opener: %w", err)
	}
	return &Opener{identity: me, sessions: newSessionCache[[32]byte, cipher.AEAD]()}, nil
}

// Open decrypts a sealed document, or returns ErrSealed.
func (o *Opener) Open(sealed []byte, context string) ([]byte, error) {
	doc, err := o.open(sealed, context)
	if err != nil {
		return nil, fmt.Errorf("open: %w", err)
	}
	return doc, nil
}

func (o *Opener) open(sealed []byte, context string) ([]byte, error) {
	if len(sealed) > maxSealed {
		return nil, fmt.Errorf("sealed document has %d bytes, the limit is %d", len(sealed), maxSealed)
	}
	var s Sealed
	if err := record.Decode(sealed, &s); err != nil {
		return nil, err
	}
	if len(s.Wrap) > maxWrap || len(s.Nonce) != chacha20poly1305.NonceSizeX {
		return nil, ErrSealed
	}
	hash := sha256.Sum256(s.Wrap)
	aead, err := o.unwrap(hash, s.Wrap)
	if err != nil {
		return nil, err
	}
	doc, err := aead.Open(nil, s.Nonce, s.Box, associatedData(hash, context))
	if err != nil {
		return nil, ErrSealed
	}
	return doc, nil
}

func (o *Opener) unwrap(hash [32]byte, wrap []byte) (cipher.AEAD, error) {
	o.mu.Lock()
	aead, ok := o.sessions.Get(hash)
	o.mu.Unlock()
	if ok {
		return aead, nil
	}
	r, err := age.Decrypt(bytes.NewReader(wrap), o.identity)
	if err != nil {
		return nil, ErrSealed
	}
	secret, err := io.ReadAll(io.LimitReader(r, 33))
	if err != nil || len(secret) != 32 {
		return nil, ErrSealed
	}
	if aead, err = boxKey(secret); err != nil {
		return nil, err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.sessions.Add(hash, aead)
	return aead, nil
}

func newSessionCache[K comparable, V any]() *simplelru.LRU[K, V] {
	cache, _ := simplelru.NewLRU[K, V](sessionCacheSize, nil) // NewLRU fails only for a size below 1.
	return cache
}

package ledger

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// Key prefixes of the store. Numbers are big-endian so that keys sort numerically. The entries under e/ are the
// source of truth; everything else is derived from them, and Verify recomputes it. Entries can be moved to an archive
// but never pruned, because the rules could not be replayed without them.
const (
	keyEntry  = "e/" // maps an entry's index to its encoded record.Leaf
	keyMinute = "d/" // maps a minute of ledger time to the index of its first entry; see time_index.go

	// Hash-prefix indexes; see prefix_index.go.
	keyRef  = "h/" // finds entries by a prefix of their hash (Ref)
	keyIdem = "k/" // finds entries by a hash prefix of their author and idempotency key

	// These keys hold posting lists, one for each bucket of 64 entries; see list.go. Each key ends with the bucket
	// number. A list identifies an entry by its offset in the bucket.
	keyHash    = "t/" // stores Merkle tree hashes, grouped by bucket; see hashes.go
	keyBalance = "c/" // lists the entries that changed an account, each with the resulting balance
	keyJob     = "j/" // lists the entries of a job
	keyLease   = "l/" // lists the entries of a lease
	keyNode    = "n/" // lists the entries that involve a party, each with the party's roles
	keyKind    = "y/" // lists the entries of one entry type

	stateBalance = "s/b/" // maps an account's kind and owner to its balance
	stateSeq     = "s/q/" // maps an author and stream to the next sequence number
	stateJob     = "s/j/" // maps a job to its account.Job
	stateTask    = "s/t/" // maps a job and shard to the account.TaskState
	stateLease   = "s/l/" // maps a lease to its account.Lease
	stateDeposit = "s/x/" // maps the SHA-256 of a deposit's external reference to the entry's index
	stateMinted  = "s/d/" // maps a day to the total amount deposited on it
	stateFact    = "s/f/" // maps a fact's kind and subject to its CBOR-encoded value

	metaFormat = "m/format" // stores the layout version and the mesh ID
	metaHead   = "m/head"   // stores the log's size, root hash and ledger time
	metaMark   = "m/mark"   // raft index of the last batch; see ApplyAt
	// metaArchive stores how many entries have been moved to an archive, and its directory. Copies of the store lack it.
	metaArchive = "m/archive"
)

// format is the version number of this key layout. In every version, entries must stay under "e/" and the tree head
// under "m/head", because an upgrade rebuilds the store from only those keys.
const format = 3

// archivedFormat replaces format while a store has an archive, so that a release without archives refuses it.
const archivedFormat = 4

func key(prefix string, parts ...[]byte) []byte {
	n := len(prefix) + 8 // Leave space for a bucket number.
	for _, p := range parts {
		n += len(p)
	}
	return keyIn(make([]byte, 0, n), prefix, parts...)
}

// keyIn builds a store key in the caller's buffer b, to avoid an allocation. Use it only for keys that are not
// retained.
func keyIn(b []byte, prefix string, parts ...[]byte) []byte {
	b = append(b[:0], prefix...)
	for _, p := range parts {
		b = append(b, p...)
	}
	return b
}

func u64(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }
func u32(n uint32) []byte { return binary.BigEndian.AppendUint32(nil, n) }

func accountKey(prefix string, id account.ID) []byte {
	return key(prefix, []byte{byte(id.Kind)}, id.Owner[:])
}

func taskKey(t account.Task) []byte { return key(stateTask, t.Job[:], u32(t.Shard)) }

func factKey(n account.Name) []byte { return key(stateFact, []byte{byte(n.Kind)}, n.Of[:]) }

func depositKey(external string) []byte {
	h := sha256.Sum256([]byte(external))
	return key(stateDeposit, h[:])
}

// A positionedEntry is an entry with its log index and ledger time.
type positionedEntry struct {
	index uint64
	time  record.Millis
	prior record.Millis // ledger time before the entry
	entry *record.Signed[record.Entry]
	leaf  []byte // encoded record.Leaf
}

// A writer receives the keys and values derived from entries.
type writer interface {
	account.State
	// set stores v under the key k. For a key of a hash-prefix index, v is an entry index and is appended to the
	// existing value.
	set(k, v []byte)
	// state writes a state value. The value v is either encoded bytes or a pointer to a value that is encoded later
	// and must not be modified.
	state(k []byte, v any)
	// list appends an item for entry p to a posting list. The list's key is the prefix k followed by the number of
	// p's bucket.
	list(k []byte, p positionedEntry, item ...byte)
}

// derive writes the entry p, and all indexes and state that follow from the entry and its effects. It does not write
// the tree hashes.
func derive(to writer, p positionedEntry, f account.Effects) error {
	at, by, e, ref := u64(p.index), p.entry.By(), p.entry.Value, p.entry.Ref()
	b := make([]byte, 0, 96) // The buffer is reused, because writers do not retain keys.
	to.set(keyIn(b, keyEntry, at), p.leaf)
	to.set(refPrefixKey(ref), at)
	to.set(idemPrefixKey(by, e.Idem), at)
	to.state(keyIn(b, stateSeq, by[:], e.Stream[:]), u64(e.Seq+1))
	if err := deriveTimeIndex(to, p); err != nil {
		return err
	}
	offset := byte(p.index % bucketSize)
	to.list(keyIn(b, keyKind, []byte{byte(e.Kind >> 8), byte(e.Kind)}), p, offset)
	for _, party := range parties(by, f) {
		to.list(keyIn(b, keyNode, party.ID[:]), p, offset, byte(party.Role))
	}
	if f.Job != (record.Ref{}) {
		to.list(keyIn(b, keyJob, f.Job[:]), p, offset)
	}
	if f.Lease != (record.Ref{}) {
		to.list(keyIn(b, keyLease, f.Lease[:]), p, offset)
	}
	for _, c := range f.Balances {
		v, err := c.After.AppendBinary([]byte{offset})
		if err != nil {
			return err
		}
		kind, owner := []byte{byte(c.Account.Kind)}, c.Account.Owner[:]
		to.list(keyIn(b, keyBalance, kind, owner), p, v...)
		to.state(keyIn(b, stateBalance, kind, owner), v[1:])
	}
	return deriveState(to, at, f)
}

// parties returns the parties that an entry concerns. Each party appears once, with its roles merged.
func parties(author record.NodeID, f account.Effects) []account.Party {
	out := append(make([]account.Party, 0, 1+len(f.Parties)), account.Party{ID: author, Role: account.Author})
	for _, party := range f.Parties {
		at := slices.IndexFunc(out, func(p account.Party) bool { return p.ID == party.ID })
		if at < 0 {
			out = append(out, party)
		} else {
			out[at].Role |= party.Role
		}
	}
	return out
}

// deriveState writes the deposit, fact, job, task and lease state that later rules read.
func deriveState(to writer, at []byte, f account.Effects) error {
	if f.External != "" {
		to.state(depositKey(f.External), at)
		to.state(key(stateMinted, u32(f.Day)), u64(uint64(f.Minted)))
	}
	for _, x := range f.Facts { // Encode facts immediately, because a later rule may modify a value that it has read.
		b, err := record.Encode(x.Value)
		if err != nil {
			return err
		}
		to.state(factKey(x.Name), b)
	}
	if f.JobAfter != nil {
		to.state(key(stateJob, f.Job[:]), f.JobAfter)
	}
	if f.TaskAfter != nil {
		to.state(taskKey(f.Task), f.TaskAfter)
	}
	if f.LeaseAfter != nil {
		to.state(key(stateLease, f.Lease[:]), f.LeaseAfter)
	}
	return nil
}

// sameBody reports whether two entries are equal apart from their sequence numbers.
func sameBody(a, b record.Entry) (bool, error) {
	a.Seq, b.Seq = 0, 0
	x, err := record.Encode(a)
	if err != nil {
		return false, err
	}
	y, err := record.Encode(b)
	return bytes.Equal(x, y), err
}

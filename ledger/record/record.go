// Package record defines the signed records (Job, Advert, Bid, Lease, Voucher, Receipt, Entry and Mesh), their
// canonical CBOR encoding and their signatures.
//
// The same bytes travel between nodes and are stored in the ledger, so any party can verify a signature at any later
// time. To keep verification cheap, records refer to each other by hash; only a Lease embeds its Bid.
//
// Records are plain values. The package does no I/O, starts no goroutines and is safe for concurrent use. It contains
// no business rules: ledger/account decides how an entry changes balances, and mesh/market decides who wins a job.
package record

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base32"
	"fmt"
	"strings"
	"time"
)

// A PublicKey is a party's Ed25519 key.
type PublicKey [ed25519.PublicKeySize]byte

// ID returns the NodeID of the key.
func (k PublicKey) ID() NodeID { return sha256.Sum256(k[:]) }

// String returns the key as 52 base32 characters.
func (k PublicKey) String() string { return encodeBase32(k[:]) }

// MarshalText returns the key as 52 base32 characters.
func (k PublicKey) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

// UnmarshalText parses a key from 52 base32 characters.
func (k *PublicKey) UnmarshalText(b []byte) error { return parseBase32(k[:], "key", string(b)) }

// A NodeID is the SHA-256 hash of a party's Ed25519 public key. It identifies nodes, tenants and accounts.
type NodeID [32]byte

// IDOf returns the NodeID of pub.
func IDOf(pub ed25519.PublicKey) NodeID { return sha256.Sum256(pub) }

// ParseNodeID parses an ID from 52 base32 characters.
func ParseNodeID(s string) (id NodeID, err error) { return id, parseBase32(id[:], "node id", s) }

// String returns the ID as 52 base32 characters. This form is also the node's TLS server name.
func (id NodeID) String() string { return encodeBase32(id[:]) }

// Short returns the first 12 characters of the ID, for display.
func (id NodeID) Short() string { return encodeBase32(id[:8])[:12] }

// MarshalText returns the ID as 52 base32 characters.
func (id NodeID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText parses an ID from 52 base32 characters.
func (id *NodeID) UnmarshalText(b []byte) error { return parseBase32(id[:], "node id", string(b)) }

// A Ref is the hash of a blob (BLAKE3) or of a signed record's bytes (SHA-256).
type Ref [32]byte

// ParseRef parses a Ref from 52 base32 characters.
func ParseRef(s string) (r Ref, err error) { return r, parseBase32(r[:], "reference", s) }

// String returns the Ref as 52 base32 characters.
func (r Ref) String() string { return encodeBase32(r[:]) }

// JobID returns the display form of a job's Ref: "j-" and its first 8 characters.
func (r Ref) JobID() string { return "j-" + r.String()[:8] }

// MarshalText returns the Ref as 52 base32 characters.
func (r Ref) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText parses a Ref from 52 base32 characters.
func (r *Ref) UnmarshalText(b []byte) error { return parseBase32(r[:], "reference", string(b)) }

var base32NoPad = base32.StdEncoding.WithPadding(base32.NoPadding)

func encodeBase32(b []byte) string { return strings.ToLower(base32NoPad.EncodeToString(b)) }

func parseBase32(into []byte, what, s string) error {
	b, err := base32NoPad.DecodeString(strings.ToUpper(s))
	if err != nil || len(b) != len(into) || encodeBase32(b) != s {
		return fmt.Errorf("%q is not a valid %s: expected 52 base32 characters (a-z, 2-7)", s, what)
	}
	copy(into, b)
	return nil
}

// A Millis is a time in milliseconds since the Unix epoch, or a duration in milliseconds.
type Millis int64

// At returns t as Millis.
func At(t time.Time) Millis { return Millis(t.UnixMilli()) }

// Span returns d as Millis, rounded down.
func Span(d time.Duration) Millis { return Millis(d.Milliseconds()) }

// WholeHour rounds a time up to the next full hour. It is used for the expiry of pins, which keep blobs in storage.
// Extending a pin costs an fsync, and rounding limits that to once an hour for a blob that many jobs share.
func (m Millis) WholeHour() Millis {
	const hour = 3_600_000
	return (m + hour - 1) / hour * hour
}

// Time returns m as a time in UTC.
func (m Millis) Time() time.Time { return time.UnixMilli(int64(m)).UTC() }

// Duration returns m as a time.Duration.
func (m Millis) Duration() time.Duration { return time.Duration(m) * time.Millisecond }

// A Work is metered work in nanoseconds of reference-GPU time. One work unit is 1e6 nanoseconds.
type Work uint64

// String returns work in reference-GPU milliseconds.
func (w Work) String() string { return fmt.Sprintf("%d.%03d", w/1e6, w/1e3%1e3) }

// A Tier is a service level for latency and preemption.
type Tier uint8

// Tiers, from the lowest service level to the highest.
const (
	Bronze Tier = iota + 1 // preemptible by silver and gold
	Silver                 // preemptible by gold
	Gold                   // never preempted by another tier
)

var tiers = [...]string{Bronze: "bronze", Silver: "silver", Gold: "gold"}

// percentOfGold returns the tier's price from LevelBilling on.
func (t Tier) percentOfGold() uint64 {
	switch t {
	case Gold:
		return 100
	case Silver:
		return 80
	}
	return 65
}

// Discount converts a price for gold work to the tier's, rounding down. It applies from LevelBilling on.
func (t Tier) Discount(gold Amount) Amount {
	return Amount(MulDiv(uint64(gold), t.percentOfGold(), 100))
}

// Markup converts a provider's ask, which is for bronze work, to the tier's, rounding down. It applies from
// LevelBilling on.
func (t Tier) Markup(bronze Amount) Amount {
	return Amount(MulDiv(uint64(bronze), t.percentOfGold(), Bronze.percentOfGold()))
}

// HighestAsk returns the highest ask whose Markup is within a limit.
func (t Tier) HighestAsk(limit Amount) Amount {
	ask := Amount(MulDiv(uint64(limit), Bronze.percentOfGold(), t.percentOfGold()))
	if t.Markup(ask+1) <= limit && ask < limit {
		ask++
	}
	return ask
}

// ParseTier reads a tier's name.
func ParseTier(s string) (Tier, error) {
	for t, name := range tiers {
		if name == s && s != "" {
			return Tier(t), nil
		}
	}
	return 0, fmt.Errorf("%q is not a tier: want bronze, silver or gold", s)
}

// String returns the tier's name.
func (t Tier) String() string {
	if t < Bronze || t > Gold {
		return fmt.Sprintf("tier %d", uint8(t))
	}
	return tiers[t]
}

// MarshalText returns the tier's name.
func (t Tier) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText reads the tier's name.
func (t *Tier) UnmarshalText(b []byte) (err error) {
	*t, err = ParseTier(string(b))
	return err
}

// A Window is the half-open interval [From, Until) in which a device is for sale.
type Window struct {
	From  Millis `cbor:"1,keyasint" json:"from"`
	Until Millis `cbor:"2,keyasint" json:"until"`
}

// IDRange returns the lowest and the highest ID whose text starts with a prefix.
func IDRange(prefix string) (lo, hi NodeID, err error) {
	const digits = 52
	if prefix == "" || len(prefix) >= digits {
		lo, err = ParseNodeID(prefix)
		return lo, lo, err
	}
	// The last character holds one bit of the ID, and padding.
	if lo, err = ParseNodeID(prefix + strings.Repeat("a", digits-len(prefix))); err != nil {
		return lo, hi, fmt.Errorf("invalid ID %.60q: an ID consists of the characters a to z and 2 to 7", prefix)
	}
	hi, err = ParseNodeID(prefix + strings.Repeat("7", digits-1-len(prefix)) + "q")
	return lo, hi, err
}

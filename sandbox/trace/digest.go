package trace

import (
	"encoding/binary"
	"encoding/hex"
	"strings"

	"lukechampine.com/blake3"
)

// A Digest stands for a message in a trace: for every message of a pool's task, and for the large messages of a durable
// service. It consists of the message's BLAKE3 hash and its length.
type Digest [hashSize + 4]byte

const (
	hashSize     = 32
	digestPrefix = "message-"
)

// DigestOf returns the digest of a message.
func DigestOf(message []byte) Digest {
	hash := blake3.Sum256(message)
	return Digest(binary.LittleEndian.AppendUint32(hash[:], uint32(len(message))))
}

// AsDigest converts the data of an event. Data of another size gives zero, which is the digest of no message.
func AsDigest(data []byte) Digest {
	if len(data) != len(Digest{}) {
		return Digest{}
	}
	return Digest(data)
}

// Len returns the length of the message in bytes.
func (d Digest) Len() uint32 { return binary.LittleEndian.Uint32(d[hashSize:]) }

// Name returns the name of the input that holds the message.
func (d Digest) Name() string { return digestPrefix + hex.EncodeToString(d[:]) }

// DigestNamed reverses Digest.Name.
func DigestNamed(name string) (Digest, bool) {
	text, hasPrefix := strings.CutPrefix(name, digestPrefix)
	data, err := hex.DecodeString(text)
	return AsDigest(data), hasPrefix && err == nil
}

package transport

import (
	"crypto"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/oasisprotocol/curve25519-voi/curve"
	"github.com/quic-go/quic-go"

	"idlemesh/ledger/record"
)

// serverTLS returns a configuration that accepts any client with an Ed25519 certificate. Session resumption is
// disabled, so every connection proves possession of its key; handshakes are cheap relative to a connection's
// lifetime.
func (e *Endpoint) serverTLS() *tls.Config {
	return &tls.Config{
		Certificates:           []tls.Certificate{e.cert},
		ClientAuth:             tls.RequireAnyClientCert,
		NextProtos:             e.cfg.Protocols,
		MinVersion:             tls.VersionTLS13,
		SessionTicketsDisabled: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			_, err := idOf(s.PeerCertificates)
			return err
		},
	}
}

func (e *Endpoint) clientTLS(p peer) *tls.Config {
	return &tls.Config{
		Certificates:       []tls.Certificate{e.cert},
		InsecureSkipVerify: true, // there is no CA: VerifyConnection checks that the key hashes to the node ID
		ServerName:         p.id.String(),
		NextProtos:         []string{p.proto},
		MinVersion:         tls.VersionTLS13,
		VerifyConnection: func(s tls.ConnectionState) error {
			id, err := idOf(s.PeerCertificates)
			if err == nil && id != p.id {
				err = fmt.Errorf("a different node responded at that address: %s", id.Short())
			}
			return err
		},
	}
}

func idOfRaw(raw [][]byte) (record.NodeID, error) {
	var certs []*x509.Certificate
	for _, der := range raw {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return record.NodeID{}, err
		}
		certs = append(certs, c)
	}
	return idOf(certs)
}

// idOf returns the node ID for the key in a peer's certificate. TLS has already verified that the peer holds the
// private key.
func idOf(certs []*x509.Certificate) (record.NodeID, error) {
	if len(certs) != 1 {
		return record.NodeID{}, fmt.Errorf("the peer sent %d certificates, want 1", len(certs))
	}
	pub, ok := certs[0].PublicKey.(ed25519.PublicKey)
	if !ok {
		return record.NodeID{}, fmt.Errorf("the peer's certificate has a %v key, want Ed25519",
			certs[0].PublicKeyAlgorithm)
	}
	if smallOrder(pub) {
		return record.NodeID{},
			errors.New("the peer's public key is a small-order point, so its signatures could be forged")
	}
	return record.IDOf(pub), nil
}

func smallOrder(pub ed25519.PublicKey) bool {
	var (
		y curve.CompressedEdwardsY
		p curve.EdwardsPoint
	)
	if _, err := y.SetBytes(pub); err != nil {
		return true
	}
	if _, err := p.SetCompressedY(&y); err != nil {
		return true
	}
	return p.IsSmallOrder()
}

// resetKey derives the QUIC stateless reset key, with which a restarted node tells peers that their old connections
// are gone. The key is derived from a deterministic Ed25519 signature, so it is stable across restarts and needs no
// access to the raw private key.
func resetKey(cert tls.Certificate) (*quic.StatelessResetKey, error) {
	signer, ok := cert.PrivateKey.(crypto.Signer)
	if !ok {
		return nil, errors.New("certificate has no private key")
	}
	sig, err := signer.Sign(rand.Reader, []byte("idlemesh stateless reset key, never sent"), crypto.Hash(0))
	if err != nil {
		return nil, err
	}
	b, err := hkdf.Key(sha256.New, sig, nil, "idlemesh stateless reset", 32)
	if err != nil {
		return nil, err
	}
	return (*quic.StatelessResetKey)(b), nil
}

// disableBufferWarning stops quic-go from printing a UDP buffer size warning to standard error, which is reserved for
// the CLI. The environment variable is the only way to turn it off.
func disableBufferWarning() { _ = os.Setenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING", "true") }

// A handshakeLimiter counts handshakes in fixed one-second windows.
type handshakeLimiter struct {
	mu     sync.Mutex
	second int64
	n      int
}

// overLimit counts a handshake and reports whether the rate is so high that the client must validate its address
// first (QUIC Retry).
func (b *handshakeLimiter) overLimit(net.Addr) bool {
	now := time.Now().Unix()
	b.mu.Lock()
	defer b.mu.Unlock()
	if now != b.second {
		b.second, b.n = now, 0
	}
	b.n++
	return b.n > unverifiedHandshakeRate
}

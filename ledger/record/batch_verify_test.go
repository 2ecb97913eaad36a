package record

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha512"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/oasisprotocol/curve25519-voi/curve"
	"github.com/oasisprotocol/curve25519-voi/curve/scalar"
	voi "github.com/oasisprotocol/curve25519-voi/primitives/ed25519"
)

// validSignatures returns n valid signatures made with the given number of distinct keys.
func validSignatures(n, keys int) []signature {
	out := make([]signature, n)
	for i := range out {
		k, e := testKey(byte(i%keys)), envelope{Payload: fmt.Appendf(nil, "%400d", i)}
		e.Signature = ed25519.Sign(k, e.message())
		out[i] = signature{key: PublicKey(k.Public().(ed25519.PublicKey)), envelope: e}
	}
	return out
}

// TestBatchVerifyMatchesSingle checks that a batch is valid exactly when each signature is, for several batch sizes
// and random corruptions of signature or key.
func TestBatchVerifyMatchesSingle(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, n := range []int{0, 1, 2, 9, 200} {
		good := validSignatures(n, 3)
		if !batchVerify(good) {
			t.Errorf("%d good signatures do not verify", n)
		}
		for range min(4*n, 60) {
			bad := bytes.Clone
			s, at := rng.IntN(n), rng.IntN(96)
			one := good[s]
			if at < 64 {
				one.Signature = bad(one.Signature)
				one.Signature[at] ^= 1 << rng.IntN(8)
			} else {
				one.key[at-64] ^= 1 << rng.IntN(8)
			}
			all := append([]signature(nil), good...)
			all[s] = one
			if want := one.verifies(); batchVerify(all) != want {
				t.Errorf("byte %d of signature %d of %d changed: batch = %v, single = %v", at, s, n, !want, want)
			}
		}
	}
}

// TestBatchVerifyEdgeCasePoints checks that batch and single verification agree on small-order and non-canonical
// points.
func TestBatchVerifyEdgeCasePoints(t *testing.T) {
	points := [][]byte{testKey(1).Public().(ed25519.PublicKey)}
	for _, s := range []string{ // These points have small order, and the last five are non-canonical encodings.
		"0100000000000000000000000000000000000000000000000000000000000000",
		"ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		"0000000000000000000000000000000000000000000000000000000000000000",
		"0000000000000000000000000000000000000000000000000000000000000080",
		"26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05",
		"c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a",
		"0100000000000000000000000000000000000000000000000000000000000080",
		"ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
		"eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		"edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
		"edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
	} {
		b, err := hex.DecodeString(s)
		if err != nil {
			t.Fatal(err)
		}
		points = append(points, b)
	}
	taken := 0
	for _, a := range points {
		for _, r := range points {
			s := signature{
				key:     PublicKey(a),
				Payload: []byte("x"), Signature: append(bytes.Clone(r), make([]byte, 32)...),
			}
			alone := s.verifies()
			if got := batchVerify([]signature{s}); got != alone {
				t.Errorf("key %x, point %x: batch = %v, single = %v", a, r, got, alone)
			}
			if alone {
				taken++
			}
		}
	}
	// The signatures above were forged without a private key, so all must be rejected. The next ones are genuine, but
	// the signer added a small-order point to the public key or to R. ZIP 215 requires accepting them.
	if taken != 0 {
		t.Errorf("%d signatures made without a private key were accepted", taken)
	}
	for _, s := range mixedOrderSignatures(t) {
		if alone := s.verifies(); !alone || !batchVerify([]signature{s}) {
			t.Errorf("mixed-order point: single = %v, batch = %v", alone, !alone)
		}
	}
}

func BenchmarkTogether(b *testing.B) {
	for _, n := range []int{1, 2, 3, 8, 32, 64, 128, 680} {
		for _, keys := range []int{1, 3, 200} {
			if keys > max(n, 1) && n != 680 {
				continue
			}
			sigs := validSignatures(n, keys)
			b.Run(fmt.Sprintf("n=%d/keys=%d/ours", n, keys), func(b *testing.B) {
				for b.Loop() {
					batchVerify(sigs)
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*n)/1000, "µs/signature")
			})
			b.Run(fmt.Sprintf("n=%d/keys=%d/voi", n, keys), func(b *testing.B) {
				for b.Loop() {
					v := voi.NewBatchVerifier()
					m := map[PublicKey]*voi.ExpandedPublicKey{}
					for _, s := range sigs {
						k := m[s.key]
						if k == nil {
							k, _ = voi.NewExpandedPublicKey(s.key[:])
							m[s.key] = k
						}
						v.AddExpandedWithOptions(k, s.message(), s.Signature, zip215)
					}
					v.Verify(nil)
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*n)/1000, "µs/signature")
			})
		}
	}
}

// mixedOrderSignatures returns valid signatures whose R, key A or both have a small-order component.
func mixedOrderSignatures(t *testing.T) (out []signature) {
	t.Helper()
	var small, p curve.EdwardsPoint
	order8, err := hex.DecodeString("26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05")
	if err != nil || !decodePoint(order8, &small) {
		t.Fatal("no point of order 8", err)
	}
	shift := func(b []byte) []byte {
		if !decodePoint(b, &p) {
			t.Fatal("not a point")
		}
		y := curve.NewCompressedEdwardsY().SetEdwardsPoint(p.Add(&p, &small))
		return y[:]
	}
	// Sign manually with s = r + h·a, where a is the private scalar and r is the nonce. The hash h is computed after
	// adding the small-order point to R or A.
	for _, which := range []int{1, 2, 3} {
		var a, r, h, s scalar.Scalar
		a.SetUint64(12345)
		r.SetUint64(678910)
		key := curve.NewCompressedEdwardsY().SetEdwardsPoint(p.MulBasepoint(curve.ED25519_BASEPOINT_TABLE, &a))[:]
		nonce := curve.NewCompressedEdwardsY().SetEdwardsPoint(p.MulBasepoint(curve.ED25519_BASEPOINT_TABLE, &r))[:]
		if which&1 != 0 {
			key = shift(key)
		}
		if which&2 != 0 {
			nonce = shift(nonce)
		}
		one := signature{
			key:     PublicKey(key),
			Payload: []byte("mixed"), Signature: append(bytes.Clone(nonce), make([]byte, 32)...),
		}
		h.Set((&challengeHasher{sha512: sha512.New()}).challenge(one))
		s.Add(&r, s.Mul(&h, &a))
		if err := s.ToBytes(one.Signature[32:]); err != nil {
			t.Fatal(err)
		}
		out = append(out, one)
	}
	return out
}

package record

import (
	"crypto/ed25519"
	"errors"
	"reflect"
	"testing"

	"github.com/fxamacker/cbor/v2"
)

func testKey(b byte) ed25519.PrivateKey {
	seed := make([]byte, ed25519.SeedSize)
	seed[0] = b
	return ed25519.NewKeyFromSeed(seed)
}

func mustSign[T Record](t testing.TB, k byte, v T) Signed[T] {
	t.Helper()
	s, err := Sign(testKey(k), v)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// allKinds returns an entry of each kind.
func allKinds(t testing.TB) []Raw {
	job := mustSign(t, 1, Job{Shards: 1, Nonce: make([]byte, 16)})
	lease := mustSign(t, 2, Lease{
		Bid: mustSign(t, 3, Bid{Job: job.Ref()}), Job: job.Ref(), Attempt: 1, Rate: 5, Beacon: Ref{1},
	})
	cancel := mustSign(t, 1, Cancel{Job: job.Ref()})
	settle := &Settle{
		Receipt: mustSign(t, 3, Receipt{Lease: lease.Ref(), Ran: "x"}),
		Voucher: mustSign(t, 2, Voucher{N: 1}), Last: true,
	}
	var raws []Raw
	for i, e := range []Entry{
		{Kind: TypeDeposit, Deposit: &Deposit{Amount: 1, External: "x"}}, {Kind: TypeJob, Job: &job, Stream: job.Ref()},
		{Kind: TypeLease, Lease: &lease}, {Kind: TypeSettle, Settle: settle},
		{Kind: TypeCut, Cut: &Cut{Lease: lease.Ref()}}, {Kind: TypeClose, Close: &Close{Job: job.Ref(), Why: GivenUp}},
		{Kind: TypeCancel, Cancel: &cancel},
	} {
		e.V, e.Seq = 1, uint64(i)
		raws = append(raws, mustSign(t, 4, e).Raw())
	}
	for kind := TypeTransfer; kind.String() != "unknown"; kind++ {
		raws = append(raws, sample(t, reflect.TypeFor[Signed[Entry]](), kind, true))
	}
	return raws
}

func TestOpenEntries(t *testing.T) {
	raws := allKinds(t)
	got, errs := OpenEntries(raws, true)
	for i, raw := range raws {
		want, err := Open[Entry](raw)
		if err != nil || errs[i] != nil || !reflect.DeepEqual(got[i], want) {
			t.Errorf("entry %d: %+v, %v; want %+v, %v", i, got[i], errs[i], want, err)
		}
	}
}

// TestUnverifiedTypesShadowSignedFields checks that each type used for deferred verification overrides exactly those
// fields of the real record that contain signatures, with the same struct tags. The signature in a missed field would
// be verified on its own during decoding, and could come from the cache even in an audit.
func TestUnverifiedTypesShadowSignedFields(t *testing.T) {
	for _, v := range []any{unverifiedEntry{}, unverifiedLease{}, unverifiedSettle{}, unverifiedRotate{},
		unverifiedRevoke{}, unverifiedOwn{}, unverifiedBooking{}, unverifiedCheck{}} {
		outer := reflect.TypeOf(v)
		embedded := outer.Field(0).Type
		for want := range embedded.Fields() {
			got, _ := outer.FieldByName(want.Name)
			if shadowed := len(got.Index) == 1; shadowed != containsSigned(want.Type) {
				t.Errorf("%v.%s: shadowed = %v, want %v", outer, want.Name, shadowed, !shadowed)
			}
			if got.Tag != want.Tag {
				t.Errorf("%v.%s: got tag %s, want %s", outer, want.Name, got.Tag, want.Tag)
			}
		}
	}
	if unverified := reflect.TypeFor[unverifiedEntry](); containsSigned(unverified) {
		t.Errorf("decoding %v verifies a nested signature outside the batch", unverified)
	}
}

// containsSigned reports whether decoding a value of type t decodes a Signed. Shadowed fields are not decoded.
func containsSigned(t reflect.Type) bool {
	if _, ok := signedType(t); ok {
		return true
	}
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice:
		return containsSigned(t.Elem())
	case reflect.Struct:
		for _, f := range reflect.VisibleFields(t) {
			if !f.Anonymous && containsSigned(f.Type) {
				return true
			}
		}
	}
	return false
}

func BenchmarkOpenEntries(b *testing.B) {
	raws := allKinds(b)
	for len(raws) < 60 {
		raws = append(raws, raws[:6]...)
	}
	b.Run("together", func(b *testing.B) {
		for b.Loop() {
			OpenEntries(raws, true)
		}
		b.ReportMetric(float64(b.N*len(raws))/b.Elapsed().Seconds(), "entries/s")
	})
	b.Run("each", func(b *testing.B) {
		for b.Loop() {
			for _, raw := range raws {
				if _, err := Open[Entry](raw); err != nil {
					b.Fatal(err)
				}
			}
		}
		b.ReportMetric(float64(b.N*len(raws))/b.Elapsed().Seconds(), "entries/s")
	})
}

// TestOpenVouchers opens a batch in which some vouchers are forged, truncated or of another type.
func TestOpenVouchers(t *testing.T) {
	var raws []Raw
	for n := range uint32(40) {
		raws = append(raws, mustSign(t, byte(n%3), Voucher{N: n, Amount: Amount(n)}).Raw())
	}
	bad := map[int]Raw{3: raws[3][:len(raws[3])-1], 7: allKinds(t)[0], 9: nil, 20: append(Raw(nil), raws[20]...)}
	bad[20][len(bad[20])-2] ^= 1
	for i, raw := range bad {
		raws[i] = raw
	}
	got, errs := OpenVouchers(raws)
	for i := range raws {
		_, broken := bad[i]
		if (errs[i] != nil) != broken ||
			!broken && (got[i].Value.N != uint32(i) || got[i].Key != mustSign(t, byte(i%3), Voucher{}).Key) {
			t.Errorf("voucher %d: %+v, %v", i, got[i].Value, errs[i])
		}
	}
}

// BenchmarkVouchers decodes and verifies 10,000 vouchers, each for a different lease. The target is under one second
// on one core.
func BenchmarkVouchers(b *testing.B) {
	const leases = 10_000
	raws := make([]Raw, leases)
	for i := range raws {
		raws[i] = mustSign(b, byte(i%50), Voucher{Lease: Ref{byte(i), byte(i >> 8)}, N: 1, Amount: 7, Work: 9}).Raw()
	}
	for i := range verified {
		verified[i].Store(nil)
	}
	for b.Loop() {
		for from := 0; from < leases; from += 500 {
			_, errs := OpenVouchers(raws[from : from+500])
			if errs[0] != nil {
				b.Fatal(errs[0])
			}
		}
	}
	b.ReportMetric(float64(b.N*leases)/b.Elapsed().Seconds(), "vouchers/s")
}

// TestSmallOrderKeyIsRejected forges a signature under the identity point, which would be valid for any message. Both
// single and batch verification must reject it.
func TestSmallOrderKeyIsRejected(t *testing.T) {
	neutral := make([]byte, ed25519.PublicKeySize)
	neutral[0] = 1
	payload, err := Encode(Entry{V: 1, Kind: TypeDeposit, Deposit: &Deposit{Amount: 1, External: "x"}})
	if err != nil {
		t.Fatal(err)
	}
	head, err := Encode(protected{Alg: algEd25519, Key: neutral, Type: Entry{}.Type()})
	if err != nil {
		t.Fatal(err)
	}
	body, err := Encode(envelope{
		Protected: head, Unprotected: map[int64]cbor.RawMessage{}, Payload: payload,
		Signature: append(neutral, make([]byte, 32)...),
	})
	if err != nil {
		t.Fatal(err)
	}
	raw := append(Raw{tagSign1}, body...)
	if _, err := Open[Entry](raw); !errors.Is(err, ErrSignature) {
		t.Errorf("Open: %v", err)
	}
	_, errs := OpenEntries(append(allKinds(t), raw), true)
	for i, err := range errs {
		if (err != nil) != (i == len(errs)-1) {
			t.Errorf("entry %d: %v", i, err)
		}
	}
}

// FuzzOpenEntries checks that OpenEntries agrees with Open on every entry.
func FuzzOpenEntries(f *testing.F) {
	good := allKinds(f)
	for _, raw := range good {
		f.Add([]byte(raw))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		want, err := Open[Entry](b)
		got, errs := OpenEntries([]Raw{good[2], b}, true)
		if errs[0] != nil || (err == nil) != (errs[1] == nil) || err == nil && !reflect.DeepEqual(got[1], want) {
			t.Errorf("Open returned %v, but OpenEntries returned %v", err, errs)
		}
	})
}

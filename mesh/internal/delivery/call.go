package delivery

import (
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// The calls of a durable service have numbers. A signature covers the number, so it is valid once in the whole job, and
// nobody has to remember the earlier ones. It consists of the sender's public key and an Ed25519 signature.

// callContext keeps the signature of a call from being valid for anything else.
const callContext = "idlemesh/ordered-call\x00"

func callMessage(job record.Ref, number uint64, envelope []byte) []byte {
	sum := sha256.Sum256(envelope)
	return slices.Concat([]byte(callContext), job[:], binary.BigEndian.AppendUint64(nil, number), sum[:])
}

// SignCall returns the signature with which a provider can prove that it was sent a call.
func SignCall(key crypto.Signer, q wire.OrderedCall) ([]byte, error) {
	public, ok := key.Public().(ed25519.PublicKey)
	if !ok {
		return nil, fmt.Errorf("sign: want an Ed25519 key, have %T", key.Public())
	}
	signature, err := key.Sign(rand.Reader, callMessage(q.Job, q.Number, q.Data), crypto.Hash(0))
	return slices.Concat([]byte(public), signature), err
}

// VerifyCall returns an error unless a party to a lease has signed a call. The provider and the checker both use it, so
// a checker never rejects a call that an honest provider has accepted.
func VerifyCall(job record.Signed[record.Job], lease record.Signed[record.Lease], q wire.OrderedCall) error {
	if len(q.Signature) != ed25519.PublicKeySize+ed25519.SignatureSize {
		return errors.New("the request is not signed")
	}
	public, signature := q.Signature[:ed25519.PublicKeySize], q.Signature[ed25519.PublicKeySize:]
	switch {
	case !maySend(record.PublicKey(public).ID(), job, lease):
		return errStranger
	case !ed25519.Verify(public, callMessage(job.Ref(), q.Number, q.Data), signature):
		return errors.New("the request differs from the one that was signed")
	}
	return nil
}

// VerifyReply returns an error unless the provider's signed statement in a reply is about this call's number, request
// and response. Verify describes the route.
func VerifyReply(route *wire.Route, q wire.OrderedCall, rep wire.OrderedReply) error {
	if d := rep.Delivery; d != nil && d.Value.Call != q.Number {
		return invalid(errors.New("is signed for another call"))
	}
	return Verify(rep.Delivery, route, q.Data, rep.Data)
}

// A Traced is a delivery, the provider's statement about one reply, as derived from a request and a reply in a trace.
type Traced struct {
	record.Delivery
	Step uint64 // of the response
}

// Chain yields the deliveries for the events of a lease, and then any error. The lease has begun at the given snapshot,
// which is zero for the service's first.
func Chain(lease record.Signed[record.Lease], from record.Snapshot, events io.Reader) iter.Seq2[Traced, error] {
	return func(yield func(Traced, error) bool) {
		run, number, head := record.RunOf(lease), from.Calls, HeadAt(lease, from)
		for x, err := range trace.Exchanges(events) {
			d := record.NewDelivery(run, head, x.Request, x.Response)
			number++
			d.Call, head = number, d.Head()
			if !yield(Traced{d, x.Step}, err) {
				return
			}
		}
	}
}

// HeadAt returns the head of the chain of deliveries when a lease begins at a snapshot. Each run has its own chain.
func HeadAt(lease record.Signed[record.Lease], from record.Snapshot) record.Ref {
	if lease.Value.Renews == (record.Ref{}) {
		return record.Ref{}
	}
	return from.Delivered
}

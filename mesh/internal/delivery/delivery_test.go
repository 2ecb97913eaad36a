package delivery_test

import (
	"math/rand/v2"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/internal/delivery"
	"idlemesh/mesh/wire"
)

func newKey(t *testing.T) identity.Key {
	t.Helper()
	key, err := identity.New()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func sign(t *testing.T, key identity.Key, previous record.Ref, response string) delivery.Signed {
	t.Helper()
	d, err := record.Sign(key, record.NewDelivery(record.Ref{1}, previous, []byte("request"), []byte(response)))
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestVerifyRefusesAnythingButTheSignedResponse(t *testing.T) {
	key := newKey(t)
	d, route := sign(t, key, record.Ref{}, "response"), wire.Route{Lease: record.Ref{1}, Node: key.ID()}
	if err := delivery.Verify(&d, &route, []byte("request"), []byte("response")); err != nil {
		t.Error(err)
	}
	for name, err := range map[string]error{
		"no signature":     delivery.Verify(nil, &route, []byte("request"), []byte("response")),
		"another response": delivery.Verify(&d, nil, []byte("request"), []byte("Response")),
		"another request":  delivery.Verify(&d, nil, []byte("Request"), []byte("response")),
		"another node":     delivery.Verify(&d, &wire.Route{Lease: route.Lease}, []byte("request"), []byte("response")),
		"another lease":    delivery.Verify(&d, &wire.Route{Node: route.Node}, []byte("request"), []byte("response")),
	} {
		if !wire.Is(err, wire.Unverified) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestTipsKeepTheEndOfEveryBranch(t *testing.T) {
	key := newKey(t)
	var tips delivery.Tips
	var head, fork record.Ref
	for i := range 1000 {
		d := sign(t, key, head, "right")
		head = d.Value.Head()
		if i == 500 {
			d := sign(t, key, d.Value.Previous, "wrong")
			fork = d.Value.Head()
			tips.Add(d)
		}
		tips.Add(d)
	}
	if list := tips.List(); len(list) != 2 || list[0].Value.Head() != fork || list[1].Value.Head() != head {
		t.Errorf("the tips are %+v", list)
	}
	for range 10 * wire.MaxDeliveries {
		tips.Add(sign(t, key, record.Ref{byte(rand.N(256)), byte(rand.N(256)), 1}, "unrelated"))
	}
	if n := len(tips.List()); n != wire.MaxDeliveries {
		t.Errorf("%d tips are kept", n)
	}
}

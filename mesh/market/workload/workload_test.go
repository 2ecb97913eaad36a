package workload

import (
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"testing"

	"idlemesh/ledger/record"
)

// wasm is a module with one memory.
const wasm = "\x00asm\x01\x00\x00\x00\x05\x03\x01\x00\x01"

func signed(t testing.TB, seed byte, module []byte) ([]byte, record.NodeID) {
	key := ed25519.NewKeyFromSeed(append(make([]byte, 31), seed))
	b, err := Sign(key, module)
	if err != nil {
		t.Fatal(err)
	}
	return b, record.IDOf(key.Public().(ed25519.PublicKey))
}

func TestSignatureNamesThePublisherAndKeepsTheHash(t *testing.T) {
	hash := sha256.Sum256([]byte(wasm))
	once, first := signed(t, 1, []byte(wasm))
	twice, second := signed(t, 2, once)
	for module, want := range map[string]Module{
		wasm: {Hash: hash}, string(once): {hash, first}, string(twice): {hash, second},
	} {
		if got := Identify([]byte(module)); got != want {
			t.Errorf("%d bytes: %+v, want %+v", len(module), got, want)
		}
	}
	for i := range once {
		changed := []byte(string(once))
		if changed[i] ^= 1; Identify(changed).Publisher == first {
			t.Errorf("the signature still holds after a change to byte %d", i)
		}
	}
	if m := Identify(append(once, 1, 1, 0)); m.Publisher == first || m.Hash == hash {
		t.Error("a section after the signature does not change the module's identity")
	}
}

func FuzzIdentify(f *testing.F) {
	once, _ := signed(f, 1, []byte(wasm))
	f.Add(once)
	f.Add([]byte(wasm[:9]))
	f.Fuzz(func(t *testing.T, b []byte) {
		if unsigned, signature := split(b); len(unsigned)+len(signature) > len(b) ||
			Identify(b).Hash != sha256.Sum256(b[:len(unsigned)]) {
			t.Error("the hash is not that of a prefix of the module")
		}
	})
}

func TestAdmit(t *testing.T) {
	m := Module{record.ModuleHash{1}, record.NodeID{2}}
	hash, publisher := List{Modules: []record.ModuleHash{m.Hash}}, List{Publishers: []record.NodeID{m.Publisher}}
	either := List{Modules: []record.ModuleHash{{9}}, Publishers: publisher.Publishers}
	batch, service := List{Kinds: []Kind{Batch}}, List{Kinds: []Kind{Service}}
	for name, x := range map[string]struct {
		rules  Rules
		admits bool
	}{
		"no rules":               {Rules{}, true},
		"an allowed hash":        {Rules{Allow: hash}, true},
		"an allowed publisher":   {Rules{Allow: either}, true},
		"another hash":           {Rules{Allow: List{Modules: []record.ModuleHash{{9}}}}, false},
		"another publisher":      {Rules{Allow: List{Publishers: []record.NodeID{{9}}}}, false},
		"an allowed kind":        {Rules{Allow: batch}, true},
		"another kind":           {Rules{Allow: List{Modules: hash.Modules, Kinds: service.Kinds}}, false},
		"a denied hash":          {Rules{Allow: publisher, Deny: hash}, false},
		"a denied publisher":     {Rules{Deny: publisher}, false},
		"a denied kind":          {Rules{Deny: batch}, false},
		"another kind is denied": {Rules{Deny: service}, true},
	} {
		if err := x.rules.Admit(m, Batch); (err == nil) != x.admits || err != nil && !errors.Is(err, ErrRefused) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if (Rules{Allow: List{Publishers: []record.NodeID{{}}}}).Admit(Module{}, Batch) == nil {
		t.Error("an unsigned module matches the zero publisher")
	}
}

func TestImagesAreASecondKind(t *testing.T) {
	plain := record.Body{Service: true}
	images := record.Body{Service: true, Env: DeclareImages(nil)}
	for _, c := range []struct {
		rules                   Rules
		takesPlain, takesImages bool
	}{
		{Rules{Deny: List{Kinds: []Kind{Images}}}, true, false},
		{Rules{Deny: List{Kinds: []Kind{Service}}}, false, false},
		{Rules{Allow: List{Kinds: []Kind{Images}}}, false, true},
		{Rules{Allow: List{Kinds: []Kind{Service}}}, true, true},
	} {
		errPlain, errImages := c.rules.AdmitJob(Module{}, plain), c.rules.AdmitJob(Module{}, images)
		if (errPlain == nil) != c.takesPlain || (errImages == nil) != c.takesImages {
			t.Errorf("%+v: got %v and %v", c.rules, errPlain, errImages)
		}
	}
}

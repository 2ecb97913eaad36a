package provider

import (
	"errors"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// Sealed secrets open only for the jobs of the tenant that sealed them, not for another tenant that copied them.
func TestSecretsAreBoundToTenant(t *testing.T) {
	node, err := identity.New()
	if err != nil {
		t.Fatal(err)
	}
	opener, err := identity.NewOpener(node)
	if err != nil {
		t.Fatal(err)
	}
	alice, mallory := record.NodeID{1}, record.NodeID{2}
	plain, err := record.Encode(map[string][]byte{"token": []byte("hunter2")})
	if err != nil {
		t.Fatal(err)
	}
	box, err := identity.NewSealer().Seal(plain, wire.SealSecrets+alice.String(), node.PublicKey())
	if err != nil {
		t.Fatal(err)
	}
	ex := &executor{env: &env{opener: opener}}
	var s sandbox.Spec
	if err := ex.openSecrets(&s, mallory, box); !errors.Is(err, taskspec.ErrBody) || len(s.Secrets) > 0 {
		t.Errorf("for another tenant: %v, %q", err, s.Secrets)
	}
	if err := ex.openSecrets(&s, alice, box); err != nil || string(s.Secrets["token"]) != "hunter2" {
		t.Errorf("for its tenant: %v, %q", err, s.Secrets)
	}
}

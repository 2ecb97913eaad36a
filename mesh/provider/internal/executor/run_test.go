package executor

import (
	"errors"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/provider/internal/envtest"
	"idlemesh/mesh/provider/internal/erasure"
	"idlemesh/mesh/provider/internal/journal"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// A fakeHost is a provider without limits.
type fakeHost struct{ Host }

func (fakeHost) Limits() policy.Limits { return policy.Limits{} }

// newExecutor returns an executor without workers. The callback is that of envtest.New.
func newExecutor(t *testing.T, change func(*env.Config)) *Executor {
	t.Helper()
	e := envtest.New(t, change)
	j, _, errJournal := journal.Open("")
	erasures, err := erasure.Open(erasure.Config{Blobs: e.Blobs, Log: e.Log})
	if err := errors.Join(errJournal, err); err != nil {
		t.Fatal(err)
	}
	return New(e, fakeHost{}, Config{Journal: j, Erasures: erasures})
}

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
	ex := &Executor{env: &env.Env{Opener: opener}}
	var s sandbox.Spec
	if err := ex.openSecrets(&s, mallory, box); !errors.Is(err, taskspec.ErrBody) || len(s.Secrets) > 0 {
		t.Errorf("for another tenant: %v, %q", err, s.Secrets)
	}
	if err := ex.openSecrets(&s, alice, box); err != nil || string(s.Secrets["token"]) != "hunter2" {
		t.Errorf("for its tenant: %v, %q", err, s.Secrets)
	}
}

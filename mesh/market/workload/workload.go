// Package workload identifies what a job runs, and evaluates a provider's rules about it.
//
// A workload is a module's hash, the publisher who signed the module, and the kind of job. The package is pure, and its
// values are safe for concurrent use.
package workload

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"idlemesh/ledger/record"
)

// A Kind says how a job runs its module, or what it produces. The tenant declares it.
type Kind string

// These are the kinds of job. Each job has one of the first three, and may also have the kind Images.
const (
	Batch   Kind = "batch"
	Service Kind = "service"
	Pool    Kind = "pool"
	Images  Kind = "images"
)

// declaration is the environment variable in which a job declares the kind Images.
const declaration = "MESH_WORKLOAD"

// DeclareImages returns a copy of a job's environment that gives it the kind Images.
func DeclareImages(env map[string]string) map[string]string {
	declared := map[string]string{declaration: string(Images)}
	maps.Copy(declared, env)
	return declared
}

// ParseKind parses the name of a kind.
func ParseKind(s string) (Kind, error) {
	if k := Kind(s); k == Batch || k == Service || k == Pool || k == Images {
		return k, nil
	}
	return "", fmt.Errorf("%.40q is not a kind of job: want batch, service, pool or images", s)
}

// KindOf returns how a job runs its module. It gives the same answer for the body that a provider receives, which
// lacks the Pool field.
func KindOf(b record.Body) Kind {
	switch _, ranked := b.Env["MESH_POOL"]; {
	case b.Service:
		return Service
	case b.Pool || ranked:
		return Pool
	}
	return Batch
}

// Rules say which workloads a provider accepts. The zero value accepts all.
type Rules struct {
	// Allow restricts the kinds if it lists any. If it lists modules or publishers, a module must match one of either.
	Allow List `cbor:"1,keyasint"`
	// Deny rejects whatever it matches, and takes precedence over Allow.
	Deny List `cbor:"2,keyasint"`
}

// A List selects workloads.
type List struct {
	Modules    []record.ModuleHash `cbor:"1,keyasint,omitempty"`
	Publishers []record.NodeID     `cbor:"2,keyasint,omitempty"`
	Kinds      []Kind              `cbor:"3,keyasint,omitempty"`
}

func (l List) len() int { return len(l.Modules) + len(l.Publishers) + len(l.Kinds) }

func (l List) has(m Module) bool {
	return slices.Contains(l.Modules, m.Hash) ||
		m.Publisher != record.NodeID{} && slices.Contains(l.Publishers, m.Publisher)
}

// MaxRules limits the items of all lists together, because the rules travel with each bid.
const MaxRules = 256

// Len returns the number of items in all lists.
func (r Rules) Len() int { return r.Allow.len() + r.Deny.len() }

// ErrRefused is wrapped by every error that Admit returns.
var ErrRefused = errors.New("refused by the owner's workload rules")

// Admit returns nil if the rules accept a module in a job of the given kind, and otherwise an error with the reason.
func (r Rules) Admit(m Module, k Kind) error { return r.admit(m, k) }

// AdmitJob returns nil if the rules accept a module in the given job, and otherwise an error with the reason. A job may
// be of several kinds. One denied kind refuses it, and one allowed kind suffices.
func (r Rules) AdmitJob(m Module, b record.Body) error {
	if b.Env[declaration] == string(Images) {
		return r.admit(m, KindOf(b), Images)
	}
	return r.admit(m, KindOf(b))
}

func (l List) hasKind(k Kind) bool { return slices.Contains(l.Kinds, k) }

func (r Rules) admit(m Module, kinds ...Kind) error {
	switch denied := slices.IndexFunc(kinds, r.Deny.hasKind); {
	case denied >= 0:
		return fmt.Errorf("%w: jobs of the kind %s are not accepted", ErrRefused, kinds[denied])
	case len(r.Allow.Kinds) > 0 && !slices.ContainsFunc(kinds, r.Allow.hasKind):
		return fmt.Errorf("%w: jobs of the kind %s are not accepted", ErrRefused, kinds[0])
	case r.Deny.has(m):
		return fmt.Errorf("%w: module %.12s or its publisher is denied", ErrRefused, m.Hash)
	case len(r.Allow.Modules)+len(r.Allow.Publishers) > 0 && !r.Allow.has(m):
		return fmt.Errorf("%w: neither module %.12s nor its publisher is allowed", ErrRefused, m.Hash)
	}
	return nil
}

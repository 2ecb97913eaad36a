package wire

import (
	"strings"

	"idlemesh/ledger/record"
)

// A PreflightRequest asks whether a job would be refused, before its blobs are uploaded.
type PreflightRequest struct {
	Quote QuoteRequest  `cbor:"1,keyasint"`
	Blobs []record.Blob `cbor:"2,keyasint,omitempty"` // without their keys
	// Wait makes a gateway that has just started wait for its providers before it says that none fits.
	Wait bool `cbor:"3,keyasint,omitempty"`
}

// A PreflightReply says what a job's submission would upload, and why it would be refused.
type PreflightReply struct {
	Upload uint64 `cbor:"1,keyasint,omitempty"` // bytes that the gateway lacks
	// Err has the code Funds if the blobs exceed the caller's quota, and NoMatch if no provider would ever take the
	// job.
	Err *Error `cbor:"2,keyasint,omitempty"`
	// Room is how many more bytes the caller's quota holds, without the job's blobs.
	Room uint64 `cbor:"3,keyasint,omitempty"`
}

// These are values of Next in a PreflightReply's error. They also let a client tell that an owner's limit refuses the
// job, and not the provider's advert.
const (
	HintTaskMemory = "a lower --memory or smaller outputs, or ask a provider to raise node run --task-memory"
	HintLimits     = "smaller inputs or outputs, or ask a provider to raise the limits in its policy"
)

// HintTenants is the hint of a provider that does not sell to the job's tenant.
const HintTenants = "asking a provider to add you to the tenants in its policy; no flag can help"

// OwnersLimit applies to a job that is pinned to one node. If the only obstacle is a limit that the node's owner has
// set, it returns a phrase that describes the limit.
func (r PreflightReply) OwnersLimit() (phrase string, ok bool) {
	switch {
	case r.Err == nil:
	case r.Err.Next == HintTaskMemory:
		return "grants a task less than --memory", true
	case r.Err.Next == HintLimits:
		return strings.TrimPrefix(r.Err.Text, "no provider fits: "), true
	}
	return "", false
}

// A CheckableRequest asks whether some machine could check a job's tasks.
type CheckableRequest struct {
	Job PreflightRequest `cbor:"1,keyasint"`
	// GatewayOnly says that no provider may check the job, for a reason that its terms do not show.
	GatewayOnly bool `cbor:"2,keyasint,omitempty"`
}

// A CheckableReply has an empty Why if a checker exists whichever provider gets the job.
type CheckableReply struct {
	// No is set if the job should be submitted as record.Unchecked, and would be refused with record.CheckAll.
	No bool `cbor:"1,keyasint,omitempty"`
	// Why gives the reason for No, or else the case in which a task would lack a checker.
	Why string `cbor:"2,keyasint,omitempty"`
	// ExceedsGateway is set if a task is too large for the gateway's CPU, so that only providers can check it. They
	// cannot check a service's responses individually.
	ExceedsGateway bool `cbor:"3,keyasint,omitempty"`
}

// These are values of CheckableReply.Why for a job that the gateway's own node can run, where no other machine checks
// that node. The job still allows checks, because another machine may join while it runs.
const (
	WhyOnlyGateway = "only the gateway's own node fits the job, and no other machine checks it"
	WhyAlsoGateway = "no other machine checks the results of the gateway's own node"
)

// VerifyError returns the refusal of a job with record.CheckAll, or nil.
func (r CheckableReply) VerifyError() error {
	if !r.No {
		return nil
	}
	return &Error{Code: NoMatch, Text: "the job cannot be verified: " + r.Why,
		Next: "leave out --verify, or make the job smaller"}
}

// A CheckLimitReply describes the providers on which a task could use more device memory than any of its checkers has.
// It is zero if there is none.
type CheckLimitReply struct {
	// Uncovered is the number of those providers, and Providers is the number of all providers.
	Uncovered uint32 `cbor:"1,keyasint,omitempty" json:"uncovered_providers"`
	Providers uint32 `cbor:"2,keyasint,omitempty" json:"providers"`
	// Checked is the device memory in bytes up to which a task can be checked on every provider.
	Checked uint64 `cbor:"3,keyasint,omitempty" json:"checked_bytes"`
	// Largest is the device memory in bytes that a checker would need to cover them all.
	Largest uint64 `cbor:"4,keyasint,omitempty" json:"largest_bytes"`
}

// DeclaresSize reports whether a job asks for device memory, or for more of the module's memory than every gateway has.
// Any other job is admitted as checkable.
func DeclaresSize(j record.Job) bool {
	return j.Needs.VRAM > 0 || j.Limits.VRAM > 0 || j.Limits.Memory > 1<<30
}

// An AbandonRequest names uploads that no job will use.
type AbandonRequest struct {
	Blobs []record.Ref `cbor:"1,keyasint"`
}

// A TaskMemoryReply gives the largest Limits.Memory of a job for which a provider bids.
type TaskMemoryReply struct {
	Bytes uint64 `cbor:"1,keyasint"`
}

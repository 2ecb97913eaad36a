package wire

import (
	"errors"
	"strings"

	"idlemesh/ledger/account"
)

// A Condition is a failure that callers branch on, where the Code is too coarse. Test for one with Has.
//
// Nodes and clients of every release exchange errors. They reject an unknown field of Error, and would not retry after
// an unknown Code. A Condition therefore travels as a Code and a fixed phrase. Those phrases belong to the protocol,
// and only this package decodes them.
type Condition uint8

// Conditions.
const (
	UnknownRPC     Condition = iota + 1 // the node has no handler for the RPC
	DiskFull                            // the node lacks disk space, for now
	ShortOfCredits                      // the account lacks credits, as opposed to quota
	DuplicateKey                        // another node runs with the caller's key
	NotAGateway                         // an entry names a node that is not a gateway of the mesh
	NotJobsGateway                      // the job does not use this gateway, and the request has had no effect
	NotUploaded                         // the gateway lacks one of the job's blobs
	JobStopped                          // StopJob has ended the job
	AlreadyDone                         // the ledger refused an entry with account.ErrDuplicate
	NoPurchase                          // the ledger refused an entry with account.ErrNoPurchase
	OwnerReclaimed                      // the device's owner ended the run
	ShuttingDown                        // the provider's shutdown ended the run
	DeviceFailed                        // a fault of the device ended the run
)

// These phrases encode conditions. So do NotTheJobsGateway, UploadFirst and the reasons for a lost run.
const (
	unknownRPC   = "this node does not "
	diskIsFull   = "disk is full"
	showAccount  = "meshctl account show"
	duplicateKey = "another node with this key is running"
	notAGateway  = "is not a gateway of this mesh"
	stoppedText  = "the job was stopped before its end"
	bidPrefix    = "bid: "
)

// Has reports whether a local or remote error has the given condition.
func Has(err error, c Condition) bool {
	if err == nil {
		return false
	}
	e := asError(err)
	says := func(phrase string) bool { return strings.Contains(err.Error(), phrase) }
	switch c {
	case UnknownRPC:
		return e.Code == Invalid && strings.HasPrefix(e.Text, unknownRPC)
	case DiskFull:
		return e.Code == Funds && says(diskIsFull)
	case ShortOfCredits:
		return e.Code == Funds && e.Next == showAccount
	case DuplicateKey:
		return e.Code == Denied && says(duplicateKey)
	case NotAGateway:
		return e.Code == Invalid && says(notAGateway)
	case NotJobsGateway:
		return e.Text == NotTheJobsGateway
	case NotUploaded:
		return e.Code == Invalid && e.Next == UploadFirst
	case JobStopped:
		return e.Text == stoppedText
	case AlreadyDone:
		return says(account.ErrDuplicate.Error())
	case NoPurchase:
		return says(account.ErrNoPurchase.Error())
	case OwnerReclaimed:
		return says(LostToOwner)
	case ShuttingDown:
		return says(LostToShutdown)
	case DeviceFailed:
		return says(LostToFault)
	}
	return false
}

// WhyNoBid returns the reason for which a provider does not bid, and whether err is such a refusal. For any other
// error, it returns that error's text.
func WhyNoBid(err error) (why string, isRefusal bool) {
	if e, ok := errors.AsType[*Error](err); ok {
		return strings.CutPrefix(e.Text, bidPrefix)
	}
	return err.Error(), false
}

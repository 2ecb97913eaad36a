// Package message names errors and notices by codes.
//
// It gives the graph runner and meshctl that part of their contract with the Python package.
package message

import (
	"encoding/json"
	"strings"

	"idlemesh/gpu/internal/runner/contract"
)

// These are the codes, which docs/internals/onnx-runner.md describes.
const (
	NotFinite     = contract.CodeNotFinite
	StorageQuota  = contract.CodeStorageQuota
	Routine       = contract.CodeRoutine
	LeftoverFiles = contract.CodeLeftoverFiles
	HubFailed     = contract.CodeHubFailed
	Rejected      = contract.CodeRejected
	Progress      = contract.CodeProgress
	NotDurable    = contract.CodeNotDurable
)

// Variable is the environment variable whose value "json" makes meshctl print a Record for each message.
const Variable = contract.MessagesVariable

// CodePrefix starts the line of stderr on which the runner gives the code of its error.
const CodePrefix = contract.CodePrefix

// A Record is an error or a notice, with the fields IsError, Code, Text and Hint.
type Record contract.Message

// String returns the record as a line of a JSON text sequence.
func (r Record) String() string {
	encoded, _ := json.Marshal(r) // Strings and booleans always have an encoding.
	return contract.RecordSeparator + string(encoded) + "\n"
}

// These are the only texts from which a code is derived. The runner of release 1788ba84 prints no codes, and a gateway
// cannot add one to its refusals, because peers reject unknown fields.
const (
	notFiniteText = "a gradient or the new state is not finite"
	quotaText     = "this account would store "
)

// CodeOfStderr returns the code of a failed task, given its stderr, or an empty string.
func CodeOfStderr(stderr string) string {
	for line := range strings.SplitSeq(stderr, "\n") {
		if line == CodePrefix+NotFinite || strings.HasPrefix(line, "onnx: ") && strings.HasSuffix(line, notFiniteText) {
			return NotFinite
		}
	}
	return ""
}

// CodeOfFunds returns the code of a gateway's refusal for lack of funds, or an empty string.
func CodeOfFunds(text string) string {
	if strings.Contains(text, quotaText) {
		return StorageQuota
	}
	return ""
}

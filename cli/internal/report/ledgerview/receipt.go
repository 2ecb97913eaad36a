package ledgerview

import (
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
)

// A ReceiptView is the printed form of a receipt.
type ReceiptView struct {
	Ref      record.Ref    `json:"ref"`
	Provider record.NodeID `json:"provider"`
	Lease    record.Ref    `json:"lease"`
	Job      record.Ref    `json:"job"`
	Shard    uint32        `json:"shard"`
	Attempt  uint32        `json:"attempt"`
	Module   record.Ref    `json:"module"`
	Inputs   record.Ref    `json:"inputs"`
	Outputs  record.Ref    `json:"outputs"`
	Device   record.Device `json:"device"`
	Exit     uint32        `json:"exit"`
	End      record.End    `json:"end"`
	Usage    record.Usage  `json:"usage"`
	Started  term.Stamp    `json:"started"`
	Phases   record.Phases `json:"phases"`
	Root     record.Ref    `json:"root"`
	Ran      string        `json:"ran"`
	Relaxed  bool          `json:"relaxed,omitempty"`

	Telemetry *record.Telemetry `json:"telemetry,omitempty"`
}

// ViewReceipt returns the printed form of r.
func ViewReceipt(r record.Signed[record.Receipt]) *ReceiptView {
	v := r.Value
	return &ReceiptView{r.Ref(), r.By(), v.Lease, v.Job, v.Shard, v.Attempt, v.Module, v.Inputs, v.Outputs, v.Device,
		v.Exit, v.End, v.Usage, term.Stamp(v.Started), v.Phases, v.Root, v.Ran, v.Relaxed, v.Telemetry}
}

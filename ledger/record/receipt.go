package record

// A legacyReceipt is the receipt format from before claims used IANA-registered labels. It is no longer written, but
// existing logs contain it permanently.
type legacyReceipt struct {
	Lease Ref `cbor:"1,keyasint"`
	Outcome
	Ran string `cbor:"15,keyasint"`
}

// MarshalCBOR encodes a receipt in the format that it was decoded from.
func (r Receipt) MarshalCBOR() ([]byte, error) {
	if r.legacy {
		return Encode(legacyReceipt{r.Lease, r.Outcome, r.Ran})
	}
	type claims Receipt
	return Encode(claims(r))
}

// UnmarshalCBOR decodes both receipt formats. The legacy format starts with label 1. In the current format that label
// would be the issuer claim, which receipts never include.
func (r *Receipt) UnmarshalCBOR(b []byte) error {
	if len(b) > 1 && b[1] == 1 {
		var x legacyReceipt
		err := decMode.Unmarshal(b, &x)
		*r = Receipt{Lease: x.Lease, Ran: x.Ran, Outcome: x.Outcome, legacy: true}
		return err
	}
	type claims Receipt
	var x claims
	err := decMode.Unmarshal(b, &x)
	*r = Receipt(x)
	return err
}

// ExitCode returns the module's exit code if the module exited. Otherwise it returns 124 for a timeout, like
// timeout(1), and 1 if the task ended in any other way. The Exit field is ignored in those cases because it may be 0.
func (o Outcome) ExitCode() uint32 {
	switch o.End {
	case Exited:
		return o.Exit
	case TimedOut:
		return 124
	}
	return 1
}

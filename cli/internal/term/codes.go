package term

import (
	"errors"
	"fmt"

	"idlemesh/gpu/model/onnx/message"
	"idlemesh/mesh/wire"
)

type codedError struct {
	error
	code string
}

func (e codedError) Unwrap() error { return e.error }

// WithCode attaches one of the codes of package message to an error. It returns err unchanged if err is nil or the code
// is empty.
func WithCode(err error, code string) error {
	if err == nil || code == "" {
		return err
	}
	return codedError{err, code}
}

// ErrorCode returns the code of an error, or an empty string if its exit status says all that is known.
func ErrorCode(err error) string {
	if coded, ok := errors.AsType[codedError](err); ok {
		return coded.code
	}
	if Status(err) == Codes[wire.Funds] {
		return message.CodeOfFunds(err.Error())
	}
	return ""
}

// Notice prints a labelled status line to stderr. If Records is set, it prints a record with the code instead, by which
// programs recognise the line. Package message lists the codes.
func (t Terminal) Notice(code, label, text string) {
	if t.Records {
		fmt.Fprint(t.Err, message.Record{Code: code, Text: Clean(text)})
		return
	}
	t.State(label, text)
}

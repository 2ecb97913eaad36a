package term

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
	"syscall"
	"unicode"

	"github.com/urfave/cli/v2"

	"idlemesh/gpu/model/onnx/message"
	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// A Refusal is an error with an exit status and an optional hint, usually the command to run next. If Text is empty,
// nothing is printed.
type Refusal struct {
	Status     int
	Text, Next string
}

func (r *Refusal) Error() string { return r.Text }

// Usage returns a usage error, which has exit status 2. The "next" parameter is a hint for the user and may be empty.
func Usage(next, format string, a ...any) error {
	return &Refusal{Status: 2, Text: fmt.Sprintf(format, a...), Next: next}
}

// IsRefusal reports whether err is or wraps a *Refusal.
func IsRefusal(err error) bool {
	var r *Refusal
	return errors.As(err, &r)
}

// Status returns the exit status for err. All exit codes are decided here.
func Status(err error) int {
	var (
		own    *Refusal
		remote *wire.Error
	)
	switch {
	case err == nil:
		return 0
	case errors.As(err, &own):
		return own.Status
	case errors.As(err, &remote) && remote.Code != wire.Internal:
		return Codes[remote.Code]
	case errors.Is(err, context.DeadlineExceeded):
		return 124
	case errors.Is(err, context.Canceled):
		return 130
	case errors.Is(err, identity.ErrReadable), errors.Is(err, fs.ErrPermission):
		return 4
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT), errors.Is(err, ledger.ErrFull):
		return 6
	case errors.Is(err, ledger.ErrCorrupt), errors.Is(err, tree.ErrHead), errors.Is(err, tree.ErrProof),
		errors.Is(err, record.ErrSignature):
		return 7
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, ledger.ErrMesh):
		return 2
	}
	return 1
}

// Unverified returns the error for a record that could not be verified, which has exit status 7. A record of a newer
// release is not known to be wrong, so it gets status 1 and a request to upgrade instead.
func Unverified(what string, err error) *Refusal {
	if errors.Is(err, record.ErrNewer) {
		return &Refusal{Status: 1, Text: what + ": " + record.ErrNewer.Error()}
	}
	return &Refusal{Status: 7, Text: fmt.Sprintf("%s: %v", what, err)}
}

// Codes maps wire error codes to exit statuses.
var Codes = [...]int{wire.Internal: 1, wire.Unavailable: 1, wire.Invalid: 2, wire.NoMatch: 3, wire.Denied: 4,
	wire.NotFound: 5, wire.Funds: 6, wire.Unverified: 7}

// Hint returns the next step that an error suggests, or an empty string.
func Hint(err error) string {
	if own, ok := errors.AsType[*Refusal](err); ok {
		return own.Next
	}
	if remote, ok := errors.AsType[*wire.Error](err); ok {
		return remote.Next
	}
	return ""
}

// PrintError prints an error, followed by its hint if it has one.
func (t Terminal) PrintError(err error) {
	text, next := err.Error(), Hint(err)
	if text == "" {
		return
	}
	text = splitReasons(Clean(text))
	if t.Records {
		fmt.Fprint(t.Err, message.Record{IsError: true, Code: ErrorCode(err), Text: text, Hint: Clean(next)})
		return
	}
	fmt.Fprintf(t.Err, "meshctl: %s\n", text)
	if next != "" {
		fmt.Fprintf(t.Err, "  try: %s\n", Clean(next))
	}
}

// splitReasons gives each reason a line of its own, if the market has refused a job for several.
func splitReasons(text string) string {
	const refusal, indent = "no provider fits:", "\n  "
	before, reasons, _ := strings.Cut(text, refusal+" ")
	if !strings.Contains(reasons, "; ") {
		return text
	}
	return before + refusal + indent + strings.ReplaceAll(reasons, "; ", indent)
}

// Clean turns untrusted text into one printable line, so that no control character reaches the terminal.
func Clean(s string) string {
	s = strings.ReplaceAll(strings.TrimSpace(s), "\n", "; ")
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, s))
}

var flagError = regexp.MustCompile(`^invalid (?:boolean )?value (".*") for (?:flag )?-(\S+): (.*)$`)

// BadFlag turns a flag parsing error from urfave/cli into a usage error.
func BadFlag(c *cli.Context, err error, _ bool) error {
	name := CommandName(c)
	m := flagError.FindStringSubmatch(err.Error())
	if m == nil {
		return Usage(name+" --help", "%s%v", Prefix(name), err)
	}
	why := m[3]
	switch why {
	case "parse error", "strconv.ParseBool: parsing " + m[1] + ": invalid syntax":
		why = "is not a valid value"
	case "value out of range":
		why = "is out of range"
	}
	return Usage(name+" --help", "%s--%s: %s %s", Prefix(name), m[2], m[1], why)
}

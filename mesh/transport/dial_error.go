package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/quic-go/quic-go"
)

var (
	errHandshakeTimeout = fmt.Errorf("no answer within %v", handshakeTimeout)
	errProxy            = errors.New("proxy")
)

// A noPathError wraps ErrNoPath together with the underlying cause.
type noPathError struct{ cause error }

func (n noPathError) Error() string   { return ErrNoPath.Error() + ": " + n.cause.Error() }
func (n noPathError) Unwrap() []error { return []error{ErrNoPath, n.cause} }

// A dialError records one failed attempt to dial an address over UDP or TCP.
type dialError struct {
	transport, addr string
	err             error
}

// dialErrors lists every failed attempt of one dial.
type dialErrors []dialError

func newDialError(way, addr string, err error) error {
	if err == nil {
		return nil
	}
	return dialErrors{{way, addr, err}}
}

func (list dialErrors) Unwrap() (errs []error) {
	for _, f := range list {
		errs = append(errs, f.err)
	}
	return errs
}

func (list dialErrors) Error() string {
	var tried []string
	for _, f := range list {
		if n, ok := f.err.(noPathError); ok {
			f.err = n.cause
		}
		tried = append(tried, fmt.Sprintf("%s %s: %v", f.transport, f.addr, f.err))
	}
	slices.Sort(tried) // Sorting keeps the message the same regardless of which attempt failed first.
	return fmt.Sprintf("%s (%s)", list.diagnosis(), strings.Join(tried, "; "))
}

// diagnosis returns the most likely cause of the failed attempts taken together.
func (list dialErrors) diagnosis() string {
	some := func(is func(error) bool) bool { return slices.ContainsFunc(list.Unwrap(), is) }
	switch {
	case some(func(err error) bool { return !errors.Is(err, ErrNoPath) }):
		return "the handshake failed"
	case errors.Is(list, errProxy):
		return "UDP is blocked and the proxy connection failed"
	case !some(func(err error) bool { return !errors.As(err, new(*net.DNSError)) }):
		return "DNS lookup failed"
	case errors.Is(list, syscall.ECONNREFUSED), errors.Is(list, winsockRefused):
		return "no node is listening there, or a firewall rejects the port"
	case errors.Is(list, errHandshakeTimeout):
		return "a firewall drops the packets, or the machine is off"
	case errors.Is(list, syscall.ENETUNREACH), errors.Is(list, syscall.EADDRNOTAVAIL),
		errors.Is(list, winsockUnreachable):
		return "this machine has no route to that address"
	}
	return ErrNoPath.Error()
}

// trimNetError strips the addresses from a socket error, because the dial error already names them.
func trimNetError(err error) error {
	var (
		dns  *net.DNSError
		call *os.SyscallError
	)
	switch {
	case errors.As(err, &dns):
		return dns
	case errors.As(err, &call):
		return call.Err
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return errHandshakeTimeout
	}
	return err
}

const alertNoProtocol = 0x100 + 120

// describeDialError translates a QUIC or TLS dial error into a message for the user.
func describeDialError(ctx context.Context, p peer, err error) error {
	var (
		crypto  *quic.TransportError
		version *quic.VersionNegotiationError
		silent  *quic.HandshakeTimeoutError
		idle    *quic.IdleTimeoutError
		refused *tls.CertificateVerificationError
		op      *net.OpError
	)
	switch {
	case errors.As(err, &crypto) && crypto.ErrorCode == alertNoProtocol:
		return fmt.Errorf("the peer does not support protocol %s; it runs another version of Idlemesh or is not a node",
			p.proto)
	case errors.As(err, &version):
		return fmt.Errorf("the peer uses other QUIC versions (%v); upgrade the older side", version.Theirs)
	case errors.As(err, &refused):
		return refused.Err
	case errors.As(err, &silent), errors.As(err, &idle), errors.Is(context.Cause(ctx), errHandshakeTimeout):
		return noPathError{errHandshakeTimeout}
	case errors.As(err, &op):
		return noPathError{trimNetError(op)}
	case errors.As(err, &crypto), ctx.Err() != nil:
		return err
	}
	return noPathError{trimNetError(err)} // any other error comes from the socket
}

// On Windows, sockets fail with WSAENETUNREACH and WSAECONNREFUSED, which do not match the constants of package
// syscall.
const winsockUnreachable, winsockRefused syscall.Errno = 10051, 10061

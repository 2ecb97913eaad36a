package picture

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"syscall"
)

const maxRedirects = 3

var errNotPublic = errors.New("the URL does not lead to a public address; send the image as base64")

// Load returns the file in a data URL. With fetch, it also downloads from public HTTP servers until ctx ends.
func Load(ctx context.Context, url string, fetch bool) ([]byte, error) {
	scheme, rest, _ := strings.Cut(url, ":")
	switch scheme = strings.ToLower(scheme); {
	case scheme == "data":
		_, text, ok := strings.Cut(rest, ";base64,")
		data, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(text, "=\r\n"))
		if !ok || err != nil {
			return nil, errors.New("the data is not valid base64")
		}
		return data, nil
	case scheme != "http" && scheme != "https":
		return nil, errors.New("the URL must have the form data:image/jpeg;base64,DATA")
	case !fetch:
		return nil, errors.New("this server fetches no URLs; " +
			"send the image as base64, or ask the operator for --fetch-images")
	}
	return download(ctx, url, func(to netip.AddrPort) bool { return isPublic(to.Addr()) })
}

// download checks the address of each connection as it is made, so that neither a redirect nor DNS can lead elsewhere.
// For the same reason it uses no proxy.
func download(ctx context.Context, url string, allowed func(netip.AddrPort) bool) ([]byte, error) {
	dialer := net.Dialer{Control: func(_, address string, _ syscall.RawConn) error {
		if to, err := netip.ParseAddrPort(address); err != nil || !allowed(to) {
			return errNotPublic
		}
		return nil
	}}
	transport := &http.Transport{
		DialContext: dialer.DialContext, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10,
	}
	defer transport.CloseIdleConnections() // This also ends a handshake that outlives its request.
	client := http.Client{Transport: transport, CheckRedirect: func(_ *http.Request, via []*http.Request) error {
		if len(via) > maxRedirects {
			return http.ErrUseLastResponse
		}
		return nil
	}}
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, errors.New("the URL is not valid")
	}
	q.Header.Set("User-Agent", "idlemesh")
	r, err := client.Do(q)
	if err != nil {
		return nil, downloadError(ctx, err)
	}
	defer r.Body.Close()
	if r.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the URL's server returned the status %d", r.StatusCode)
	}
	data, err := io.ReadAll(io.LimitReader(r.Body, MaxBytes+1))
	if err != nil {
		return nil, downloadError(ctx, err)
	} else if len(data) > MaxBytes {
		return nil, errTooLarge
	}
	return data, nil
}

// downloadError hides the details of an error, which would tell a client of the names and addresses in this network.
func downloadError(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return errors.New("the download took too long; send the image as base64")
	case errors.Is(err, errNotPublic), errors.As(err, new(*net.DNSError)):
		return errNotPublic
	}
	return errors.New("the download failed; check the URL, or send the image as base64")
}

// reserved lists ranges that netip counts as global, but that are local, or that embed an IPv4 address. The single
// address is a host service of Azure.
var reserved = []string{
	"0.0.0.0/8", "100.64.0.0/10", "168.63.129.16/32", "192.0.0.0/24", "198.18.0.0/15", "240.0.0.0/4",
	"::/3", "2001::/23", "2002::/16", "4000::/2", "8000::/1",
}

func isPublic(ip netip.Addr) bool {
	ip = ip.Unmap().WithZone("")
	return ip.IsGlobalUnicast() && !ip.IsPrivate() &&
		!slices.ContainsFunc(reserved, func(p string) bool { return netip.MustParsePrefix(p).Contains(ip) })
}

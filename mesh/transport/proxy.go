package transport

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"golang.org/x/net/proxy"
)

// dialTCP opens a TCP connection to addr, through a proxy if Config.Proxy selects one.
func (e *Endpoint) dialTCP(ctx context.Context, addr string) (c net.Conn, through string, err error) {
	var u *url.URL
	if e.cfg.Proxy != nil {
		if u, err = e.cfg.Proxy(&http.Request{URL: &url.URL{Scheme: "https", Host: addr}}); err != nil {
			return nil, "", fmt.Errorf("%w: %w", errProxy, err)
		}
	}
	var d net.Dialer
	if u == nil {
		c, err = d.DialContext(ctx, "tcp", addr)
		return c, "", trimNetError(err)
	}
	switch u.Scheme {
	case "http", "https":
		c, err = connectThrough(ctx, u, addr)
	default:
		var socks proxy.Dialer
		if socks, err = proxy.FromURL(u, &d); err == nil {
			c, err = socks.(proxy.ContextDialer).DialContext(ctx, "tcp", addr)
		}
	}
	if err != nil {
		err = fmt.Errorf("%w %s: %w", errProxy, u.Host, trimNetError(err))
	}
	return c, u.Host, err
}

// connectThrough connects to addr through an HTTP proxy using the CONNECT method (RFC 9110).
func connectThrough(ctx context.Context, u *url.URL, addr string) (net.Conn, error) {
	port := u.Port()
	if port == "" {
		port = map[string]string{"http": "80", "https": "443"}[u.Scheme]
	}
	var d net.Dialer
	c, err := d.DialContext(ctx, "tcp", net.JoinHostPort(u.Hostname(), port))
	if err != nil {
		return nil, err
	}
	raw := c
	stop := context.AfterFunc(ctx, func() { raw.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	if u.Scheme == "https" {
		c = tls.Client(c, &tls.Config{ServerName: u.Hostname(), NextProtos: []string{"http/1.1"}})
	}
	if err := sendConnect(c, u.User, addr); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func sendConnect(c net.Conn, user *url.Userinfo, addr string) error {
	q := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: addr}, Host: addr, Header: http.Header{}}
	if user != nil {
		password, _ := user.Password()
		q.Header.Set("Proxy-Authorization",
			"Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	}
	if err := q.Write(c); err != nil {
		return err
	}
	r := bufio.NewReader(io.LimitReader(c, 64<<10))
	a, err := http.ReadResponse(r, q)
	switch {
	case err != nil:
		return err
	case a.StatusCode/100 != 2:
		return fmt.Errorf("connection refused by proxy: %s", a.Status)
	case r.Buffered() > 0:
		return errors.New("unexpected data after the CONNECT response")
	}
	return nil
}

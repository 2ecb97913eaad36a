// Package httpflags defines the --http flags that every command with an HTTP server shares.
package httpflags

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/localnode"
	"idlemesh/cli/term"
	"idlemesh/mesh/serving/apikey"
	"idlemesh/mesh/serving/web"
)

// Flags are those of a command that serves what, by default at addr.
func Flags(what, addr string) []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "http", Value: addr, Usage: "serve " + what + " at `ADDR`; any but loopback needs keys of meshctl key api"},
		&cli.StringSliceFlag{Name: "http-host", Usage: "answer to the host `NAME` too, and need keys (repeatable)"},
		&cli.StringFlag{Name: "http-cert", Usage: "serve HTTPS with the certificates and private key in the PEM `FILE`"},
		&cli.BoolFlag{Name: "public-metrics", Usage: "let /metrics be read without a key"},
	}
}

// Open listens as Flags say, with the keys and the token of the command's home.
func Open(c *cli.Context, cfg web.Config) (*web.Server, error) {
	home, key, err := localnode.HomeAndKey(c)
	if err != nil {
		return nil, err
	}
	command := term.Prefix(term.CommandName(c))
	cfg.Keys, cfg.Token, cfg.Hosts = apikey.In(home), web.Token(key), c.StringSlice("http-host")
	cfg.PublicMetrics = c.Bool("public-metrics")
	for _, name := range cfg.Hosts {
		if name == "" || strings.ContainsAny(name, ":/*, ") {
			return nil, term.Usage("", "%s--http-host: %q: want one name without a port, such as mesh.example.org", command, name)
		}
	}
	if file := c.String("http-cert"); file != "" {
		cert, err := tls.LoadX509KeyPair(file, file)
		if err != nil {
			return nil, term.Usage("cat fullchain.pem privkey.pem > FILE", "%s--http-cert: %v", command, err)
		}
		cfg.Certificate = &cert
	}
	s, err := web.Listen(c.String("http"), cfg)
	if errors.As(err, new(*net.AddrError)) {
		return nil, term.Usage("", "%s--http: %q: want HOST:PORT, such as 127.0.0.1:8080", command, c.String("http"))
	} else if err != nil {
		return nil, &term.Refusal{Status: 1, Text: fmt.Sprintf("%s--http: %v", command, err), Next: "another address with --http"}
	}
	return s, nil
}

// Package httpflags defines the --http flags that every command with an HTTP server shares.
package httpflags

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/cli/internal/term"
)

// Flags returns the HTTP flags of a command. The first argument describes the served content for the help text, and
// the second is the default address.
func Flags(what, addr string) []cli.Flag { return flags(what, addr, "") }

// DashboardFlags is like Flags for a server of the dashboard, whose pages take the owner's token and no API key.
func DashboardFlags(what, addr string) []cli.Flag { return flags(what, addr, " for /metrics") }

func flags(what, addr, keyScope string) []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{
			Name:  "http",
			Value: addr,
			Usage: "Serve " + what + " on `ADDR`; other users and machines need keys from 'meshctl key api'" + keyScope,
		},
		&cli.StringSliceFlag{
			Name:  "http-host",
			Usage: "Also accept requests for the host `NAME`; API keys are then required" + keyScope + " (repeatable)",
		},
		&cli.StringFlag{
			Name:  "http-cert",
			Usage: "Serve HTTPS with the certificate chain and private key in the PEM `FILE`",
		},
		&cli.BoolFlag{Name: "public-metrics", Usage: "Allow access to /metrics without a key"},
	}
}

// OriginFlag returns the flag of a command whose routes web pages may call. Open reads it.
func OriginFlag() cli.Flag {
	return &cli.StringSliceFlag{
		Name:  "http-origin",
		Usage: "Allow web pages of `ORIGIN`, such as http://localhost:5173; * requires API keys (repeatable)",
	}
}

// Open starts listening as the flags specify, with the home's API keys and owner token.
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
			return nil, term.Usage("",
				"%s--http-host: %q: expected one host name without a port, such as mesh.example.org", command, name)
		}
	}
	for _, text := range c.StringSlice("http-origin") {
		origin, err := web.ParseOrigin(text)
		if err != nil {
			return nil, term.Usage("", "%s--http-origin: %v", command, err)
		}
		cfg.Origins = append(cfg.Origins, origin)
	}
	if file := c.String("http-cert"); file != "" {
		cert, err := tls.LoadX509KeyPair(file, file)
		if err != nil {
			return nil, term.Usage("cat fullchain.pem privkey.pem > FILE", "%s--http-cert: %v", command, err)
		}
		cfg.Certificate = &cert
	}
	addr := c.String("http")
	handover.Report(c.Context, "http", addr, cfg)
	s, err := web.Listen(addr, cfg)
	if errors.As(err, new(*net.AddrError)) {
		return nil, term.Usage("", "%s--http: %q: expected HOST:PORT, such as 127.0.0.1:8080",
			command, c.String("http"))
	} else if err != nil {
		return nil, &term.Refusal{
			Status: 1, Text: fmt.Sprintf("%s--http: %v", command, err), Next: "choose another address with --http",
		}
	}
	return s, nil
}

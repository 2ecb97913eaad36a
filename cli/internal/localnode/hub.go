package localnode

import (
	"cmp"
	"log/slog"
	"net/url"
	"os"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
)

const (
	// hubVariable is the default of a gateway's --hub. With the value hubOff, it also makes a tenant upload everything.
	hubVariable = "IDLEMESH_HUB"
	hubOff      = "off"
)

// HubURL returns the address of the hub from which this user downloads models.
func HubURL() string { return cmp.Or(os.Getenv("HF_ENDPOINT"), "https://huggingface.co") }

// ReadHub returns the address from which a gateway fetches public weights, or "" if it must not.
func ReadHub(c *cli.Context, log *slog.Logger) (string, error) {
	address := cmp.Or(c.String("hub"), os.Getenv(hubVariable), HubURL())
	if address == hubOff || !c.Bool("gateway") && !c.IsSet("hub") {
		return "", nil
	}
	// An address with a password is refused, because it would give every tenant the operator's private models.
	u, err := url.Parse(address)
	if err == nil && (u.Scheme == "https" || u.Scheme == "http") && u.Host != "" && u.User == nil &&
		u.RawQuery+u.Fragment == "" {
		return address, nil
	}
	if !c.IsSet("hub") && os.Getenv(hubVariable) == "" { // HF_ENDPOINT may be meant for other programs.
		log.Warn("HF_ENDPOINT is not a plain HTTP or HTTPS address; set --hub to fetch public weights")
		return "", nil
	}
	return "", term.Usage("", "node run: --hub: expected off, or an HTTP or HTTPS address without a login or a query")
}

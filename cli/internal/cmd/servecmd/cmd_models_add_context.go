package servecmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/cmd/marketcmd"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/modelfit"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// shortContext is the default context of an encoder, in tokens. It is also the least to which a small KV cache or a
// draft model lowers the default context of a language model.
const shortContext = 4096

// inheritFlags applies when a language model that is already in the catalogue is added again. It gives the flags that
// are not set their stored values, so that changing one setting keeps the others.
func inheritFlags(c *cli.Context, cat catalogue.Catalogue, source string) error {
	e, isKnown, err := modelfit.ModelToAdd(c.Context, cat, source)
	if !isKnown || e.Pipeline != nil {
		return err
	}
	values := map[string]any{"context": e.Context, "batch": e.Batch, "kv-type": e.Engine.KV, "public": e.Public}
	usual := max(catalogue.DefaultCache(e.Context), catalogue.BaseContext)
	if !c.IsSet("context") || e.Cache > max(usual, c.Int("context")) {
		values["cache"] = e.Cache // A cache of a default size follows the context.
	}
	if !c.IsSet("draft") && !c.IsSet("no-speculation") {
		values["no-speculation"] = e.Engine.NoSpeculation
		if e.Engine.Draft != nil {
			values["draft"] = e.Engine.Draft.Path
		}
	}
	for name, value := range values {
		if !c.IsSet(name) {
			err = errors.Join(err, c.Set(name, fmt.Sprint(value)))
		}
	}
	return err
}

// chooseContext gives a language model its default context, or says so if it cannot have the one that the user wants.
func (t Commands) chooseContext(c *cli.Context, cat catalogue.Catalogue, e *catalogue.Entry) error {
	if e.Pipeline != nil {
		return nil
	}
	if c.IsSet("context") && e.Context < c.Int("context") {
		return term.Usage(fmt.Sprint("--context ", e.Context),
			"models add: the model supports a context of only %d tokens", e.Context)
	}
	if c.IsSet("context") || c.IsSet("cache") || e.Context < catalogue.BaseContext {
		return nil
	}
	var devices []uint64
	askMesh(c, cat, func(ctx context.Context, cl *client.Client) error {
		offers, err := cl.Offers(ctx, client.Request{Needs: record.Needs{VRAM: e.Memory}})
		for _, o := range offers {
			devices = append(devices, o.Device.VRAM)
		}
		return err
	})
	if devices == nil {
		const cpuMemory = 1 << 30 // Every node without a GPU is likely to offer this much.
		devices = []uint64{cpuMemory}
	}
	return e.GrowContext(c.Context, devices)
}

// rentOf says what an idle replica of the model would pay.
func rentOf(c *cli.Context, cat catalogue.Catalogue, e catalogue.Entry) string {
	if !hasJoined(cat) {
		return "none to others, because this home has joined no mesh"
	}
	text := "unknown, because the mesh did not answer"
	askMesh(c, cat, func(ctx context.Context, cl *client.Client) error {
		r := client.Request{Service: true, Tier: record.Bronze, Needs: record.Needs{VRAM: e.Memory, Class: e.Class()}}
		rent, err := marketcmd.DescribeRent(ctx, cl, r)
		if err == nil {
			text = rent
		}
		return err
	})
	return text
}

// askMesh calls ask if the home has joined a mesh that answers quickly. A model can be added without one.
func askMesh(c *cli.Context, cat catalogue.Catalogue, ask localnode.UseFunc) {
	const timeout = 3 * time.Second
	if m, joined, _ := localnode.JoinedMesh(cat.Home); joined {
		ctx, cancel := context.WithTimeout(c.Context, timeout)
		defer cancel()
		_ = localnode.User{Home: cat.Home, Key: cat.Key}.Joined(ctx, m, ask) // Every caller has a fallback.
	}
}

package servecmd

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
)

// WithAPIKeys adds the api subcommand to `meshctl key`.
func (t Commands) WithAPIKeys(key *cli.Command) *cli.Command {
	key.Subcommands = append(key.Subcommands,
		&cli.Command{Name: "api", Usage: "Manage API keys for 'meshctl serve' and /metrics",
			Subcommands: []*cli.Command{
				{Name: "new", Usage: "Create an API key and print it; it cannot be shown again", ArgsUsage: "NAME",
					Description: "meshctl key api new ada --expires 30d --cap 5 --model llama\n" +
						"key=$(meshctl key api new ci -o name)",
					Flags: []cli.Flag{
						&cli.StringFlag{
							Name:  "expires",
							Usage: "Expire the key after `TIME`, such as 30d (default: never)",
						},
						&cli.StringFlag{Name: "cap", Usage: "Limit total spending to `CREDITS` (default: no limit)"},
						&cli.StringSliceFlag{Name: "model", Usage: "Restrict the key to the model `NAME` (repeatable)"},
					}, Action: withKeys(1, t.newKey)},
				{Name: "ls", Usage: "List API keys and their spending",
					Description: "meshctl key api ls\nmeshctl key api ls -o json", Action: withKeys(0, t.listKeys)},
				{Name: "rm", Usage: "Revoke an API key; a running server also stops accepting it", ArgsUsage: "NAME",
					Description: "meshctl key api rm ada\nmeshctl key api rm ada -o json",
					Action:      withKeys(1, t.removeKey)},
			}})
	return key
}

func withKeys(operands int, do func(*cli.Context, apikey.Store, []string) error) cli.ActionFunc {
	return term.WithOperands(operands, operands, func(c *cli.Context, args []string) error {
		home, err := localnode.Home(c)
		if err != nil {
			return err
		}
		return do(c, apikey.In(home), args)
	})
}

func readKey(c *cli.Context, name string) (k apikey.Key, err error) {
	k = apikey.Key{Name: name, Created: time.Now().UTC().Truncate(time.Millisecond), Models: c.StringSlice("model")}
	if name == "" || len(name) > 100 || name != term.Clean(name) {
		return k, fmt.Errorf("%.100q: the name must be one line of 1 to 100 bytes", name)
	}
	for _, model := range k.Models {
		if err := catalogue.CheckName(model); err != nil {
			return k, fmt.Errorf("--model: %w", err)
		}
	}
	if c.IsSet("expires") {
		if k.Expires, err = jobspec.ParseExpiry(c.String("expires"), k.Created); err != nil {
			return k, fmt.Errorf("--expires: %w", err)
		}
	}
	if c.IsSet("cap") {
		if k.Cap, err = record.ParseAmount(c.String("cap")); err != nil || k.Cap == 0 {
			return k, fmt.Errorf("--cap: %q: expected a positive number of credits, such as 2.50", c.String("cap"))
		}
	}
	return k, nil
}

func (t Commands) newKey(c *cli.Context, keys apikey.Store, args []string) error {
	k, err := readKey(c, args[0])
	if err != nil {
		return term.Usage("", "key api new: %v", err)
	}
	secret, err := keys.Add(k)
	if errors.Is(err, apikey.ErrExists) {
		return term.Usage("meshctl key api rm "+term.ShellWord(k.Name), "key api new: %v", err)
	} else if err != nil {
		return fmt.Errorf("key api new: %w", err)
	}
	defer t.Hint("note", "the key will not be shown again")
	return term.Show(t.Terminal, c, keyView{Key: k, Secret: secret},
		append([]term.Column[keyView]{{Head: "key", Cell: func(v keyView) string { return v.Secret }}},
			keyColumns()[:4]...))
}

func (t Commands) listKeys(c *cli.Context, keys apikey.Store, _ []string) error {
	all, err := keys.List()
	views := make([]keyView, len(all))
	for i := 0; i < len(all) && err == nil; i++ {
		views[i].Key = all[i]
		views[i].Spent, err = keys.Spent(all[i])
	}
	if err != nil {
		return fmt.Errorf("key api ls: %w", err)
	}
	return term.List(t.Terminal, c, views, keyColumns())
}

func (t Commands) removeKey(c *cli.Context, keys apikey.Store, args []string) error {
	k, err := keys.Remove(args[0])
	if errors.Is(err, apikey.ErrUnknown) {
		return &term.Refusal{
			Status: 5, Text: fmt.Sprintf("key api rm: %q: %v", args[0], err), Next: "meshctl key api ls",
		}
	} else if err != nil {
		return fmt.Errorf("key api rm: %w", err)
	}
	return term.Show(t.Terminal, c, k, []term.Column[apikey.Key]{
		{Head: "revoked", Cell: func(k apikey.Key) string { return k.Name }},
	})
}

type keyView struct {
	apikey.Key
	Secret string             `json:"key,omitempty"`
	Spent  apikey.Picocredits `json:"spent_pcr"`
}

func keyColumns() []term.Column[keyView] {
	return []term.Column[keyView]{
		{Head: "name", Cell: func(v keyView) string { return v.Name }},
		{Head: "models", Cell: func(v keyView) string { return cmp.Or(strings.Join(v.Models, ", "), "all") }},
		{Head: "expires", Cell: func(v keyView) string {
			if v.Expires.IsZero() {
				return "never"
			}
			return term.Stamp(record.At(v.Expires)).String()
		}},
		{Head: "cap", Cell: func(v keyView) string {
			if v.Cap == 0 {
				return "none"
			}
			return humanize.Credits(v.Cap) + " cr"
		}, Money: true},
		{Head: "spent", Cell: func(v keyView) string { return fmt.Sprintf("%.9f cr", v.Spent.Credits()) }, Money: true},
	}
}

package ledgercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
)

// KeyCommand returns `meshctl key`.
func (t Commands) KeyCommand() *cli.Command {
	return &cli.Command{Name: "key", Usage: "Manage account, node and API keys", Subcommands: append([]*cli.Command{
		{
			Name: "new", Usage: "Create your account key; other commands create it automatically if needed",
			Description: "meshctl key new\nmeshctl key new --node",
			Flags:       []cli.Flag{nodeKeyFlag},
			Action:      func(c *cli.Context) error { return t.key(c, true) },
		},
		{
			Name: "show", Usage: "Show your account ID, public key and key file",
			Description: "meshctl key show\nmeshctl key show -o json",
			Flags:       []cli.Flag{nodeKeyFlag},
			Action:      func(c *cli.Context) error { return t.key(c, false) },
		},
	}, t.keyChanges()...)}
}

var nodeKeyFlag = &cli.BoolFlag{
	Name:  "node",
	Usage: "Use this machine's node key instead of your account key",
}

// A keyView is the printed form of a key. In JSON, Account and Short always hold the key's own ID, even if it belongs
// to an account with another ID, because programs also use them to name a node or a publisher.
type keyView struct {
	Account string `json:"account"`
	Short   string `json:"short"`
	Public  string `json:"public_key"`
	File    string `json:"file"`
	KeyID   string `json:"key_id"`
}

func (t Commands) key(c *cli.Context, create bool) error {
	if _, err := term.Operands(c, 0, 0); err != nil {
		return err
	}
	dir, err := localnode.Home(c)
	if err != nil {
		return err
	}
	path, flag := localnode.KeyFile(dir), ""
	if c.Bool("node") {
		path, flag = localnode.NodeKeyFile(dir), " --node"
	}
	switch _, err := os.Lstat(path); {
	case err == nil && create:
		return term.Usage("meshctl key show"+flag,
			"key new: %s already exists; move it away to create a new key and account", path)
	case errors.Is(err, fs.ErrNotExist) && !create:
		return &term.Refusal{Status: 5, Text: "key show: no key found at " + path, Next: "meshctl key new" + flag}
	}
	k, err := identity.Open(path)
	if err != nil {
		return err
	}
	account := k.ID()
	if !create && term.ForPeople(c) {
		if account, err = localnode.AccountOf(c.Context, dir, k.ID()); err != nil {
			t.State("note", "the ledger cannot be read now, so the key's ID stands for its account")
		}
	}
	v := keyView{account.String(), account.Short(), k.PublicKey().String(), path, k.ID().String()}
	ids := []term.Column[keyView]{{Head: "account", Cell: func(v keyView) string { return v.Account }}}
	keyID := func(v keyView) string { return v.KeyID }
	if c.Bool("node") {
		v.Short = k.ID().Short()
		ids = slices.Insert(ids, 0, term.Column[keyView]{Head: "node", Cell: keyID})
	} else if account != k.ID() {
		ids = append(ids, term.Column[keyView]{Head: "key ID", Cell: keyID})
	}
	return term.Show(t.Terminal, c, v, slices.Concat(ids[:1], []term.Column[keyView]{
		{Head: "short", Cell: func(v keyView) string { return v.Short }},
		{Head: "public key", Cell: func(v keyView) string { return v.Public }},
		{Head: "file", Cell: func(v keyView) string { return v.File }},
	}, ids[1:]))
}

// keyChanges returns the commands that register, rotate and revoke an account's keys.
func (t Commands) keyChanges() []*cli.Command {
	recovery := &cli.StringFlag{Name: "recovery", Usage: "Sign with the recovery key in `FILE`"}
	return []*cli.Command{
		{
			Name:  "register",
			Usage: "Create an account whose key can be rotated, and move your balance to that account",
			Flags: []cli.Flag{
				&cli.StringFlag{
					Name:  "recovery",
					Usage: "Public `KEY` that can recover the account; keep its private key elsewhere (required)",
				}, nodeFlag,
			},
			Description: "meshctl --home /media/safe key new\n" +
				"meshctl key register --recovery PUBLICKEY",
			Action: term.NoOperands(t.keyRegister),
		},
		{
			Name:  "rotate",
			Usage: "Replace your account's key; this takes effect after 24 hours unless vetoed with the recovery key",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "to", Usage: "`FILE` with the new key, created if missing (required)"}, nodeFlag,
			},
			Description: "meshctl key rotate --to next.key", Action: term.NoOperands(t.keyRotate),
		},
		{
			Name: "veto", Usage: "Use the recovery key to cancel a pending key rotation", ArgsUsage: "ACCOUNT",
			Flags:       []cli.Flag{recovery},
			Description: "meshctl key veto ACCOUNT --recovery /media/safe/key",
			Action:      term.WithOperands(1, 1, t.keyVeto),
		},
		{
			Name:      "revoke",
			Usage:     "Revoke an account's key immediately; with the recovery key, you can also set a replacement",
			ArgsUsage: "[ACCOUNT]",
			Flags: []cli.Flag{
				recovery, &cli.StringFlag{Name: "to", Usage: "`FILE` with the new key, created if missing"}, nodeFlag,
			},
			Description: "meshctl key revoke\nmeshctl key revoke ACCOUNT --recovery /media/safe/key --to new.key",
			Action:      term.WithOperands(0, 1, t.keyRevoke),
		},
	}
}

func (t Commands) keyRegister(c *cli.Context) error {
	var body record.Register
	if err := body.Recovery.UnmarshalText([]byte(c.String("recovery"))); err != nil {
		return term.Usage("meshctl --home ELSEWHERE key new", "key register: --recovery: %v", err)
	}
	if err := localnode.CheckPublicKey(c, body.Recovery); err != nil {
		return err
	}
	key, err := signer(c)
	if err != nil {
		return err
	}
	body.Key = key.PublicKey()
	err = t.postAs(c, record.Entry{Kind: record.TypeRegister, Register: &body}, nil)
	if err == nil {
		t.Hint("account", body.Account().String())
	}
	return err
}

// nextKey opens the key file given by --to and uses that key to sign a record in which it agrees to become the
// account's new key.
func nextKey(c *cli.Context, of record.NodeID) (s record.Signed[record.Successor], err error) {
	key, err := identity.Open(c.String("to"))
	if err != nil {
		return s, err
	}
	return record.Sign(key, record.Successor{Account: of})
}

func (t Commands) keyRotate(c *cli.Context) error {
	if c.String("to") == "" {
		return term.Usage("meshctl key rotate --help", "key rotate: --to FILE is required")
	}
	key, err := signer(c)
	if err != nil {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		b, err := cl.Balance(ctx, key.ID())
		if err != nil {
			return err
		}
		next, err := nextKey(c, b.Account)
		if err != nil {
			return err
		}
		e := record.Entry{Kind: record.TypeRotate, Idem: idempotencyKey(c), Rotate: &record.Rotate{Next: next}}
		err = t.send(ctx, c, cl, key, e)
		if err == nil {
			t.Hint("then", fmt.Sprintf("%s becomes your key in 24 hours; keep the old key until then", c.String("to")))
		}
		return err
	})
}

func (t Commands) keyVeto(c *cli.Context, args []string) error {
	of, err := t.PartyID(c, args[0])
	if err != nil {
		return err
	}
	key, err := recoveryKey(c)
	if err != nil {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		b, err := cl.Balance(ctx, of) // The argument may be the ID of one of the account's keys.
		if err != nil {
			return err
		}
		return t.send(ctx, c, cl, key, record.Entry{
			Kind: record.TypeVeto, Idem: idempotencyKey(c), Veto: &record.Veto{Account: b.Account},
		})
	})
}

// recoveryKey opens the key file given by --recovery. Unlike other key files, it is not created if it is missing,
// because a new key could not recover the account.
func recoveryKey(c *cli.Context) (identity.Key, error) {
	path, name := c.String("recovery"), term.CommandName(c)
	if path == "" {
		return identity.Key{}, term.Usage(name+" --help", "%s--recovery FILE is required", term.Prefix(name))
	}
	if _, err := os.Lstat(path); err != nil {
		return identity.Key{}, &term.Refusal{
			Status: 2, Text: fmt.Sprintf("%s--recovery: %v", term.Prefix(name), term.PlainError(err)),
		}
	}
	return identity.Open(path)
}

func (t Commands) keyRevoke(c *cli.Context, args []string) (err error) {
	var body record.Revoke
	if len(args) == 1 {
		if body.Account, err = t.PartyID(c, args[0]); err != nil {
			return err
		}
	}
	by, key := signer, identity.Key{}
	if c.IsSet("recovery") {
		by = recoveryKey
		err := term.RefuseFlags(c, "node", "cannot be used with --recovery, because the recovery key signs",
			"leave out --node, and name the node as ACCOUNT")
		if err != nil {
			return err
		}
		if len(args) == 0 {
			return term.Usage("meshctl key revoke --help", "key revoke: ACCOUNT is required with --recovery")
		}
	}
	if key, err = by(c); err != nil {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		b, err := cl.Balance(ctx, cmp.Or(body.Account, key.ID())) // This turns the ID of a key into its account's.
		if err != nil {
			return err
		}
		body.Account = b.Account
		if c.IsSet("to") {
			next, err := nextKey(c, body.Account)
			if err != nil {
				return err
			}
			body.Next = &next
		}
		return t.send(ctx, c, cl, key, record.Entry{Kind: record.TypeRevoke, Idem: idempotencyKey(c), Revoke: &body})
	})
}

// ownCommands returns the commands that link a node to the account that owns it.
func (t Commands) ownCommands() []*cli.Command {
	return []*cli.Command{
		{
			Name:  "own",
			Usage: "Become a node's owner and receive its earnings; a node on another machine must consent first",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "consent", Usage: "Read the node's consent from `FILE`"},
				&cli.StringFlag{
					Name:  "consent-to",
					Usage: "Write a consent file that lets `ACCOUNT` become this node's owner",
				},
				&cli.StringFlag{Name: "out", Usage: "Write the consent to `FILE`"},
			},
			Description: "meshctl account own\n" +
				"meshctl account own --consent-to ACCOUNT --out consent   # on the node's machine\n" +
				"meshctl account own --consent consent                    # on the machine with ACCOUNT's key",
			Action: term.NoOperands(t.own),
		},
		{
			Name:      "disown",
			Usage:     "Stop paying a node's earnings to its owner; either the node or the owner can run this",
			ArgsUsage: "NODE", Flags: []cli.Flag{nodeFlag},
			Description: "meshctl account disown NODE", Action: term.WithOperands(1, 1, t.disown),
		},
	}
}

func (t Commands) own(c *cli.Context) error {
	if c.IsSet("consent-to") != c.IsSet("out") || c.IsSet("consent") && c.IsSet("out") {
		return term.Usage("meshctl account own --help",
			"account own: use --consent FILE, or --consent-to ACCOUNT with --out FILE, or no flags")
	}
	if c.IsSet("out") {
		of, err := t.PartyID(c, c.String("consent-to"))
		if err != nil {
			return err
		}
		s, err := t.nodeConsent(c, of)
		if err == nil {
			err = term.PlainError(os.WriteFile(c.String("out"), s.Raw(), 0o666))
		}
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		b, err := cl.Balance(ctx, cl.ID())
		if err != nil {
			return err
		}
		s, err := t.nodeConsent(c, b.Account)
		if err != nil {
			return err
		}
		key, err := signer(c)
		if err != nil {
			return err
		}
		return t.send(ctx, c, cl, key, record.Entry{
			Kind: record.TypeOwn, Idem: idempotencyKey(c), Own: &record.Own{Node: &s},
		})
	})
}

// nodeConsent returns the record in which a node agrees to be owned by an account. The record is read from the
// --consent file if that is given, and is otherwise signed with this node's key.
func (t Commands) nodeConsent(c *cli.Context, by record.NodeID) (s record.Signed[record.Owned], err error) {
	if path := c.String("consent"); path != "" {
		b, err := term.ReadFileLimit(path, maxApproval)
		if err != nil {
			return s, term.Usage("", "account own: %v", term.PlainError(err))
		}
		if s, err = record.Open[record.Owned](b); err != nil {
			return s, &term.Refusal{Status: 7, Text: fmt.Sprintf("consent %s: %v", path, err)}
		}
		return s, nil
	}
	key, err := nodeSigner(c)
	if err != nil {
		return s, err
	}
	return record.Sign(key, record.Owned{Owner: by})
}

func (t Commands) disown(c *cli.Context, args []string) error {
	node, err := t.NodeID(c, args[0])
	if err != nil {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		b, err := cl.Balance(ctx, node) // The node may be given by its key or by its account ID.
		if err != nil {
			return err
		}
		key, err := signer(c)
		if err != nil {
			return err
		}
		return t.send(ctx, c, cl, key, record.Entry{
			Kind: record.TypeOwn, Idem: idempotencyKey(c), Own: &record.Own{Let: b.Account},
		})
	})
}

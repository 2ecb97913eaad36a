package localnode

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// accountTimeout is short, because keys are often shown before their mesh runs.
const accountTimeout = 1500 * time.Millisecond

// AccountOf asks the ledger of a home's mesh for the account of a key. It returns the key's own ID if the home has no
// ledger yet, and also together with any error.
func AccountOf(ctx context.Context, home string, key record.NodeID) (record.NodeID, error) {
	own, ok := ExistingKey(KeyFile(home))
	m, joined, err := JoinedMesh(home)
	if err != nil || !ok {
		return key, err
	}
	u, account := User{Home: home, Key: own}, key
	ask := func(ctx context.Context, cl *client.Client) error {
		ctx, cancel := context.WithTimeout(ctx, accountTimeout)
		defer cancel()
		b, err := cl.Balance(ctx, key)
		if err == nil {
			account = b.Account
		}
		return err
	}
	if !joined {
		if _, missing := os.Stat(EmbeddedFile(home)); !errors.Is(missing, fs.ErrNotExist) {
			err = u.embedded(ctx, ask)
		}
		return account, err
	}
	cl, err := client.Dial(ctx, own, m, u.ClientConfig())
	if err != nil {
		return key, err
	}
	defer cl.Close()
	err = ask(ctx, cl)
	return account, err
}

package cmd

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/transport/address"
)

func (t commands) meshCommand() *cli.Command {
	return &cli.Command{Name: "mesh", Usage: "Create, join and administer a mesh", Subcommands: append([]*cli.Command{
		{
			Name: "init", Usage: "Create a mesh with this node as gateway and keeper (ledger replica)",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "name", Usage: "`NAME` of the mesh", Value: "mesh"},
				&cli.BoolFlag{Name: "team", Usage: "Admit only invited members, and let nothing cost anything; cannot be changed"},
				&cli.StringFlag{
					Name: "addr",
					Usage: "Address `HOST[:PORT]` at which others reach the gateway (default: this machine's addresses, port " +
						address.Port + ")",
				},
				&cli.StringSliceFlag{
					Name:  "keeper",
					Usage: "Add the keeper `KEY@HOST:PORT`; get KEY by running 'meshctl key new --node' on the keeper (repeatable)",
				},
				&cli.UintFlag{
					Name:  "quorum",
					Usage: "Require `N` keepers to sign each tree head (default: a majority)",
				},
				&cli.UintFlag{
					Name:  "gateways",
					Value: 1,
					Usage: "Also run a gateway on the first `N` keepers; this node is the first",
				},
				&cli.StringSliceFlag{
					Name: "witness",
					Usage: "Add a witness by its public `KEY`; " +
						"get KEY by running 'meshctl key new --node' on the witness (repeatable)",
				},
				&cli.BoolFlag{Name: "simulated", Usage: "Let simulated devices earn credits (for demos)"},
				&cli.BoolFlag{Name: "invited-only", Usage: "Admit only members who join with an invitation"},
				&cli.StringSliceFlag{Name: "parameter",
					Usage: "Start with `KEY=VALUE` instead of a default of 'meshctl mesh parameters' (repeatable)"},
			},
			Description: "meshctl mesh init --team\nmeshctl mesh init --name home --addr 192.0.2.7:7117\n" +
				"meshctl node run --gateway --keeper --provider",
			Action: term.NoOperands(t.meshInit),
		},
		{
			Name: "keeper", Usage: "Manage the keepers that replicate the ledger", Subcommands: t.keeperCommands(),
		},
		t.meshStatusCommand(),
		t.meshRestoreCommand(),
		t.gatewayCommand(),
		t.mintCommand(),
		t.memberCommand(),
		t.operatorCommand(),
		t.addressCommand(),
		t.parametersCommand(),
		t.banCommand(),
		t.upgradeCommand(),
		{
			Name: "show", Usage: "Show the mesh's members and settings",
			Description: "meshctl mesh show\nmeshctl mesh show -o json",
			Action: term.NoOperands(func(c *cli.Context) error {
				dir, err := localnode.Home(c)
				if err != nil {
					return err
				}
				if c.String("output") != "name" {
					refreshMembers(c.Context, dir)
				}
				return t.meshShow(c, dir)
			}),
		},
	}, append(t.invitationCommands(), t.membershipCommands()...)...)}
}

func (t commands) meshInit(c *cli.Context) error {
	name := c.String("name")
	if name == "" || len(name) > 64 || term.Clean(name) != name {
		return term.Usage("", "mesh init: --name: must be 1 to 64 characters")
	}
	addrs, err := firstAddresses(c)
	if err != nil {
		return err
	}
	dir, err := localnode.Home(c)
	if err != nil {
		return err
	}
	if old, ok, err := localnode.JoinedMesh(dir); err != nil {
		return err
	} else if ok {
		return term.Usage("meshctl mesh show, or meshctl mesh leave",
			"mesh init: this home already belongs to mesh %s (%s)",
			old.Value.Name, old.Ref())
	}
	key, err := identity.Open(localnode.KeyFile(dir))
	if err != nil {
		return err
	}
	host, err := identity.Open(localnode.NodeKeyFile(dir))
	if err != nil {
		return err
	}
	keepers, err := keepersOf(c, record.Member{Key: host.PublicKey(), Addr: addrs[0]})
	if err != nil {
		return err
	}
	gateways := c.Uint("gateways")
	if gateways < 1 || gateways > uint(len(keepers)) {
		return term.Usage("", "mesh init: --gateways: must be between 1 and %d, the number of keepers", len(keepers))
	}
	witnesses, err := witnessesOf(c, keepers)
	if err != nil {
		return err
	}
	m := record.Mesh{
		Name: name, Keepers: keepers, Quorum: uint8(c.Uint("quorum")), Gateways: keepers[:gateways],
		Witnesses: witnesses, Mint: key.PublicKey(), Level: record.LatestLevel,
	}
	if m.Params, err = initialParams(c); err != nil {
		return err
	}
	if c.Bool("invited-only") {
		m.Params.Access.InvitedOnly = true
	}
	handover.Report(c.Context, "mesh", m)
	if err := localnode.InitMesh(dir, host, m, m.Params.AllowSimulated); err != nil {
		return err
	}
	if err := localnode.AddressBook(dir).Tell(host.ID(), addrs); err != nil {
		return err
	}
	t.State("address", addrs[0]+", "+reachText(addrs[0])+" · to change it: meshctl mesh address HOST[:PORT]")
	if !term.ForPeople(c) {
		return t.meshShow(c, dir)
	}
	next := "start it with meshctl node run --gateway --keeper, then: meshctl mesh invite --credits 5"
	if m.Params.Team {
		next = "start it with meshctl node run, then: meshctl mesh invite --uses 10"
	}
	defer t.State("next", next)
	return t.meshSummary(dir)
}

// witnessesOf parses the --witness flags. A witness monitors the keepers (ledger replicas), so a keeper cannot also
// be a witness.
func witnessesOf(c *cli.Context, keepers []record.Member) (all []record.Member, err error) {
	for _, s := range c.StringSlice("witness") {
		var m record.Member
		if m.Key.UnmarshalText([]byte(s)) != nil {
			return nil, term.Usage("meshctl key new --node",
				"mesh init: --witness: %q is not a valid public key (52 characters)", s)
		}
		if err := localnode.CheckPublicKey(c, m.Key); err != nil {
			return nil, err
		}
		for _, x := range append(keepers[:len(keepers):len(keepers)], all...) {
			if x.Key == m.Key {
				return nil, term.Usage("", "mesh init: --witness: %s is a keeper or is listed twice",
					m.Key.ID().Short())
			}
		}
		all = append(all, m)
	}
	return all, nil
}

// A meshView is the printed form of a mesh file.
type meshView struct {
	ID       record.Ref       `json:"id"`
	Name     string           `json:"name"`
	Join     string           `json:"join,omitempty"`
	Created  term.Stamp       `json:"created"`
	Signer   record.NodeID    `json:"signer"`
	Gateways []memberView     `json:"gateways"`
	Keepers  []memberView     `json:"keepers"`
	Quorum   uint8            `json:"quorum"`
	Mint     record.PublicKey `json:"mint"`
	Params   paramsView       `json:"parameters"`
	// Witnesses are the nodes that monitor the ledger replicas and cosign the ledger's Merkle tree heads.
	Witnesses []memberView `json:"witnesses,omitempty"`
}

// A teamView is a meshView without the fields about money or non-members. It declares empty fields of the same names,
// which shadow those of meshView in JSON.
type teamView struct {
	meshView
	Team   bool      `json:"team"`
	Join   *struct{} `json:"join,omitempty"`
	Mint   *struct{} `json:"mint,omitempty"`
	Params *struct{} `json:"parameters,omitempty"`
}

type memberView struct {
	Node   record.NodeID    `json:"node"`
	Key    record.PublicKey `json:"key"`
	Addr   string           `json:"addr,omitempty"`
	Region string           `json:"region,omitempty"` // set only for gateways
}

func viewMesh(m localnode.SignedMesh) meshView {
	members := func(list []record.Member) []memberView {
		out := []memberView{}
		for _, x := range list {
			out = append(out, memberView{Node: x.Key.ID(), Key: x.Key, Addr: x.Addr})
		}
		return out
	}
	v := meshView{ID: m.Ref(), Name: m.Value.Name, Created: term.Stamp(m.Value.Created), Signer: m.By(),
		Gateways: members(m.Value.Gateways),
		Keepers:  members(m.Value.Keepers), Quorum: m.Value.Quorum, Mint: m.Value.Mint,
		Params: viewParams(m.Value.Params)}
	for i, g := range v.Gateways {
		v.Gateways[i].Region = m.Value.Region(g.Node)
	}
	if len(m.Value.Witnesses) > 0 {
		v.Witnesses = members(m.Value.Witnesses)
	}
	return v
}

// currentMeshView returns the mesh in use, with the members that the home knows.
func currentMeshView(dir string) (v meshView, _ error) {
	m, err := localnode.ReadMesh(localnode.CurrentMesh(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return v, &term.Refusal{
			Status: 5, Text: "no mesh has been created or joined yet",
			Next: "meshctl mesh init, or meshctl mesh join INVITE",
		}
	}
	if err != nil {
		return v, err
	}
	v = viewMesh(m)
	if list := localnode.KnownAddresses(dir, m.Value.Gateways); len(list) > 0 {
		v.Join = list[0].Addr + "#" + v.ID.String()
	}
	return v, nil
}

// meshShow prints the mesh in use. The table formats print YAML, because a mesh does not fit a table.
func (t commands) meshShow(c *cli.Context, dir string) error {
	v, err := currentMeshView(dir)
	if err != nil {
		return err
	}
	if c.String("output") == "name" {
		_, err := fmt.Fprintln(t.Out, v.ID)
		return err
	}
	if v.Params.Team && term.ForPeople(c) {
		return t.YAML(teamView{meshView: v, Team: true})
	}
	if c.String("output") != "json" {
		if err := c.Set("output", "yaml"); err != nil {
			return errors.Join(errors.New("mesh: output"), err)
		}
	}
	_, err = t.Encode(c, v)
	if v.Join != "" && t.Live() && !v.Params.Team {
		fmt.Fprintf(t.Err, "others can join with: meshctl mesh join %s\n", term.ShellWord(v.Join))
	}
	return err
}

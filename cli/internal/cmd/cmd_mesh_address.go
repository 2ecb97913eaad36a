package cmd

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/transport/address"
)

func (t commands) addressCommand() *cli.Command {
	return &cli.Command{
		Name: "address", Usage: "Show the addresses of gateways and keepers, or set this node's address",
		ArgsUsage:   "[HOST[:PORT]…]",
		Description: "meshctl mesh address\nmeshctl mesh address gpu.example.org 2001:db8::7",
		Action:      term.WithOperands(0, address.Max, t.meshAddress),
	}
}

func (t commands) meshAddress(c *cli.Context, args []string) error {
	dir, err := localnode.Home(c)
	if err != nil {
		return err
	}
	m, joined, err := localnode.JoinedMesh(dir)
	if err != nil {
		return err
	}
	if !joined {
		return &term.Refusal{
			Status: 5, Text: "no mesh has been created or joined yet",
			Next: "meshctl mesh init, or meshctl mesh join ADDR#MESHID",
		}
	}
	members := slices.Concat(m.Value.Gateways, m.Value.Keepers)
	if len(args) > 0 {
		if err := setAddresses(dir, members, args); err != nil {
			return err
		}
		t.State("address",
			"members learn the new address when they next connect · those that cannot connect must run: meshctl mesh join "+
				args[0]+"#"+m.Ref().String())
		t.State("node", "restart it if the port changed or it was listening on loopback only")
	}
	return term.List(t.Terminal, c, localnode.KnownAddresses(dir, members), []term.Column[localnode.AddressView]{
		{Head: "address", Cell: func(v localnode.AddressView) string { return v.Addr }},
		term.PartyColumn("node", func(v localnode.AddressView) record.NodeID { return v.Node }),
		{Head: "reach", Cell: func(v localnode.AddressView) string { return reachText(v.Addr) }},
	})
}

// setAddresses records the addresses at which peers reach this node. The node must be in the members list.
func setAddresses(home string, members []record.Member, addrs []string) error {
	for _, s := range addrs {
		if _, err := parseOwnAddress(s); err != nil {
			return term.Usage("", "mesh address: %v", err)
		}
	}
	key, err := identity.Open(localnode.NodeKeyFile(home))
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(members, func(x record.Member) bool { return x.Key.ID() == key.ID() }) {
		return &term.Refusal{Status: 4,
			Text: "mesh address: this node is neither a gateway nor a keeper, so it needs no public address",
			Next: "to reach the mesh at another address: meshctl mesh join ADDR#MESHID"}
	}
	return localnode.AddressBook(home).Tell(key.ID(), addrs)
}

func parseOwnAddress(s string) (string, error) {
	addr, err := address.Parse(s)
	if at, _ := netip.ParseAddrPort(addr); at.Addr().IsUnspecified() {
		err = fmt.Errorf("%q is a wildcard listen address that others cannot dial; use this machine's name or address",
			s)
	}
	return addr, err
}

// firstAddresses returns the addresses of a new or restored mesh's gateway: the value of --addr if set, or
// else this machine's network addresses.
func firstAddresses(c *cli.Context) ([]string, error) {
	if !c.IsSet("addr") {
		return address.Local(), nil
	}
	addr, err := parseOwnAddress(c.String("addr"))
	if err != nil {
		return nil, term.Usage("", "%s--addr: %v", term.Prefix(term.CommandName(c)), err)
	}
	return []string{addr}, nil
}

func reachText(addr string) string {
	return [...]string{
		address.Internet: "reachable from anywhere, if the firewall allows its port for UDP and TCP",
		address.Network:  "reachable from the same network or VPN only",
		address.Machine:  "reachable from the same machine only",
	}[address.ScopeOf(addr)]
}

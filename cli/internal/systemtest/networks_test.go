//go:build slow && linux

package systemtest

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestNAT is the small case of TestNetworks and TestDirectPaths. It sends a job's data through a symmetric NAT, and
// punches a hole between two ordinary ones.
func TestNAT(t *testing.T) {
	t.Parallel()
	onNetwork(t, "job", func(n network) {
		n.rule("nat", "postrouting", "oifname gateway masquerade fully-random")
		n.startMesh(gatewayIPv4)
		n.checkTransfer("udp to 198.18.1.2:7117")
	})
	onNetwork(t, "calls", func(n network) { n.callBetween(nat, nat) })
}

// TestNetworks runs a job across common kinds of network, and with full disks.
func TestNetworks(t *testing.T) {
	t.Parallel()
	onNetwork(t, "mtu1280", func(n network) {
		for _, host := range []string{provider, tenant} {
			n.ip(router, "link set "+host+" mtu 1280")
			n.ip(host, "link set eth0 mtu 1280")
		}
		n.startMesh(gatewayIPv4)
		n.checkTransfer("udp to 198.18.1.2:7117")
	})
	onNetwork(t, "ipv6", func(n network) { // The mesh is made on IPv4, which only the gateway has.
		for _, host := range []string{provider, tenant} {
			n.at(host, "ip", "-4", "addr", "flush", "dev", "eth0")
		}
		n.Match(n.startMesh("2001:db8:1::2"), gatewayIPv4)
		n.checkTransfer("udp to [2001:db8:1::2]:7117")
	})
	onNetwork(t, "no-udp", func(n network) {
		n.forwardOnlyIPv4()
		n.rule("filter", "forward", "ip protocol udp drop")
		n.startMesh(gatewayIPv4)
		n.checkTransfer("tcp to 198.18.1.2:")
	})
	onNetwork(t, "proxy", func(n network) { // The router forwards nothing, and its proxy connects only to port 443.
		n.forwardOnlyIPv4()
		n.rule("filter", "forward", "drop")
		config := n.WriteFile("proxy.conf", []byte("Port 3128\nConnectPort 443\nTimeout 600\n"))
		n.Start("proxy", n.commandAt(router, "tinyproxy", "-d", "-c", config))
		n.AwaitMatch(":3128 ", func() string { return n.at(router, "ss", "-ltn") })
		for _, host := range hosts() {
			n.AddEnv(host, "HTTPS_PROXY=http://198.18.1.1:3128")
		}
		n.startMesh(gatewayIPv4)
		n.checkTransfer(":443 through proxy 198.18.1.1:3128")
	})
	onNetwork(t, "full-disk", network.fillDisks)
}

// copyJob returns the command that submits a job which sends 20 MB each way.
func (n network) copyJob() []string {
	return []string{"submit", n.module("copy"), "--input", "data=" + n.randomFile("data", 20e6), "--timeout", "2m"}
}

// checkTransfer runs copyJob, and requires every command to report a network path.
func (n network) checkTransfer(path string) {
	n.Run(tenant, append(n.copyJob(), "--output-dir", "out")...)
	n.tool("cmp", "data", "out/copy")
	pattern := regexp.QuoteMeta(path)
	n.Match(n.Run(provider, "node", "status"), pattern)
	n.Match(n.Run(tenant, "job", "get"), pattern)
	n.Match(n.Run(tenant, "doctor", "--join", n.Join, "-o", "json"), pattern)
}

// fillDisks expects a job to finish although first the provider's disk and then the gateway's is full.
func (n network) fillDisks() {
	fill := func(host string) { n.Exec(n.Tool("dd", "if=/dev/zero", "bs=1M", "of="+host+"/filler")) }
	for _, host := range []string{gateway, provider} {
		n.mount(n.Path(host), "size=400m,mode=700")
	}
	n.startMesh(gatewayIPv4)
	submit := n.copyJob()
	submitMore := append(slices.Clone(submit), "--input", "more="+n.Program)
	fill(provider)
	n.AwaitLog(provider, "draining.*disk is full")
	id := n.detach(submit[1:]...)
	fill(gateway)
	n.fails(6, "disk is full", tenant, submit...)
	n.fails(6, "disk is full", tenant, submitMore...)
	n.AwaitLog(gateway, "disk is full")
	n.remove("provider/filler")
	n.AwaitLog(provider, "device is free")
	time.Sleep(3 * time.Second) // The task is leased, and cannot be settled.
	n.remove("gateway/filler")
	n.Run(tenant, "job", "wait", id, "--output-dir", "out")
	n.tool("cmp", "data", "out/copy")
	n.Run(tenant, submitMore...)
	n.Run(tenant, "ledger", "verify")
	n.AwaitLog(gateway, "disk space is available again")
}

// These numbers of calls last for some seconds on each kind of path.
const (
	relayedCalls   = 35
	delayedCalls   = 1000
	undelayedCalls = 10_000
)

// TestDirectPaths calls a service and runs a pool between hosts with each kind of access.
func TestDirectPaths(t *testing.T) {
	t.Parallel()
	kinds := []access{open, nat, symmetric, blocked}
	for _, from := range kinds {
		for _, to := range kinds {
			onNetwork(t, string(from+"-to-"+to), func(n network) { n.callBetween(from, to) })
		}
	}
	onNetwork(t, "lan", func(n network) { // The hosts share a symmetric NAT, so only their private addresses work.
		n.addDelays()
		n.putBehind(provider, symmetric)
		n.ip(tenant, "link delete eth0")
		n.attach(tenant, "provider-nat")
		n.callDirectly("local network", undelayedCalls)
	})
	onNetwork(t, "firewall6", network.callThroughIPv6Firewalls)
	onNetwork(t, "path-dies", func(n network) {
		n.putBehind(tenant, nat)
		n.putBehind(provider, nat)
		paths, _ := n.call("direct .*IPv4", undelayedCalls, func() {
			n.rule("filter", "forward", "iifname != gateway oifname != gateway drop")
		})
		equal(n, "the paths", paths, "gateway direct relay")
	})
	onNetwork(t, "pool-nat", func(n network) { n.requireBypass(n.runPool(nat, "directly", 500)) })
	onNetwork(t, "pool-symmetric", func(n network) { n.runPool(symmetric, "through the gateway", 10) })
}

// callBetween expects hole punching to work unless UDP is blocked, or a symmetric NAT faces another NAT.
func (n network) callBetween(from, to access) {
	n.addDelays()
	n.putBehind(tenant, from)
	n.putBehind(provider, to)
	switch {
	case from == blocked && to == blocked:
		n.callThroughRelay("UDP is blocked for the tenant and the provider")
	case from == blocked:
		n.callThroughRelay("UDP is blocked for the tenant")
	case to == blocked:
		n.callThroughRelay("UDP is blocked for the provider")
	case from == open, to == open, from == nat && to == nat:
		n.callDirectly("IPv4", delayedCalls)
	default:
		n.callThroughRelay("hole punching failed")
	}
}

// callThroughIPv6Firewalls puts both hosts behind symmetric NATs for IPv4, and behind stateful firewalls for IPv6. The
// gateway has only IPv4.
func (n network) callThroughIPv6Firewalls() {
	n.addDelays()
	n.removeIPv6(gateway)
	for _, host := range []string{provider, tenant} {
		n.putBehind(host, symmetric)
		n.ip(router, forHost(host, "route add 2001:db8:1{n}::/64 via 2001:db8:{n}::2"))
		n.ip(host+"-nat", forHost(host, `addr add 2001:db8:{n}::2/64 dev eth0
			addr add 2001:db8:1{n}::1/64 dev lan
			route add ::/0 via 2001:db8:{n}::1`))
		n.ip(host, forHost(host, "addr add 2001:db8:1{n}::2/64 dev eth0\nroute add ::/0 via 2001:db8:1{n}::1"))
	}
	n.callDirectly("IPv6", undelayedCalls)
}

func (n network) callDirectly(reason string, calls int) {
	paths, share := n.call("direct .*"+reason, calls, func() {})
	n.Match(paths, "direct$")
	n.requireBypass(share)
}

func (n network) callThroughRelay(reason string) {
	paths, _ := n.call("relay .*"+reason, relayedCalls, func() {})
	n.Match(paths, "relay$")
}

func (n network) requireBypass(gatewayShare float64) {
	if gatewayShare >= 0.02 {
		n.Error("want the gateway to carry less than 2 % of the bytes")
	}
}

// call calls a service, and runs disrupt once the provider shows a path to the tenant that matches a pattern. Every
// call must run once and be counted, and the job must finish. It returns the paths that the calls took, in order.
func (n network) call(pattern string, calls int, disrupt func()) (paths string, gatewayShare float64) {
	n.startMesh(gatewayIPv4)
	peer := fmt.Sprintf("^%.12s +%s", n.Account(tenant), pattern)
	id := n.Run(tenant, "submit", n.module("count"), "--service", "--timeout", "5m", "-o", "name")
	n.Run(tenant, "call", id)
	var used []struct{ Path string }
	gatewayShare = n.gatewayShare(func() {
		caller, report := n.Stream(tenant, n.Command(tenant, "call", id, "--data", "@"+n.randomFile("request", 4000),
			"--repeat", fmt.Sprint(calls), "-o", "json"))
		n.AwaitOutput(peer, provider, "node", "peers", "-o", "wide")
		disrupt()
		n.Check(caller.Wait())
		n.Log(strings.Join(strings.Fields(report()), " "))
		n.Check(json.Unmarshal([]byte(report()), &used))
	})
	var service struct{ Served struct{ Calls int } }
	n.Decode(&service, tenant, "job", "get", id)
	equal(n, "the calls in job get", service.Served.Calls, calls+1)
	equal(n, "the calls that the service saw", n.Run(tenant, "call", id, "--data", "quit"), fmt.Sprint(calls+2))
	n.Run(tenant, "job", "wait", id)
	for _, u := range used {
		paths += " " + u.Path
	}
	return strings.TrimSpace(paths), gatewayShare
}

// runPool runs all-reduces between the provider, which is behind a NAT, and a second provider on the tenant's host.
func (n network) runPool(second access, path string, rounds int) (gatewayShare float64) {
	n.addDelays()
	n.putBehind(tenant, second)
	n.putBehind(provider, nat)
	n.startMesh(gatewayIPv4)
	n.addProvider(tenant + ".second")
	module := n.module("reduce")
	gatewayShare = n.gatewayShare(func() {
		// A check would bring the messages to the gateway after all, inside the tasks' traces.
		n.Run(tenant, "submit", module, "--pool", "2", "--max-rtt", "1s", "--timeout", "2m", "--audit", "none",
			"--", fmt.Sprint(rounds))
	})
	n.Match(n.LogOf(gateway), "pool communicates "+path)
	return gatewayShare
}

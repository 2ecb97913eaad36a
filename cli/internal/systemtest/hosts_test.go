//go:build slow && linux

package systemtest

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"idlemesh/cli/internal/proctest"
)

const (
	router      = "router"
	gatewayIPv4 = "198.18.1.2"
)

// A network has the gateway, the provider and the tenant on separate hosts, which are network namespaces around a
// router. Host number N has the addresses 198.18.N.2 and 2001:db8:N::2. A party named HOST.SUFFIX also runs on HOST.
type network struct{ mesh }

func hosts() []string { return []string{gateway, provider, tenant} }

// forHost replaces {host} and {n} in a text with a host's name and number.
func forHost(host, text string) string {
	return strings.NewReplacer("{host}", host, "{n}", fmt.Sprint(slices.Index(hosts(), host)+1)).Replace(text)
}

// onNetwork runs a subtest on new hosts, which reach only each other.
func onNetwork(t *testing.T, name string, test func(network)) {
	t.Run(name, func(t *testing.T) {
		proctest.Need(t, "nft", "sysctl", "clang-22", "python3", "tinyproxy", "/dev/net/tun")
		proctest.Isolate(t, func() { test(newNetwork(t)) })
	})
}

func newNetwork(t *testing.T) network {
	for _, name := range []string{"http_proxy", "https_proxy", "no_proxy", "all_proxy"} {
		os.Unsetenv(name) // This process runs only one test.
		os.Unsetenv(strings.ToUpper(name))
	}
	n := network{newMesh(t)}
	n.Prepare = func(party string, cmd *exec.Cmd) {
		host, _, _ := strings.Cut(party, ".")
		n.wrap(cmd, "ip", "netns", "exec", host)
	}
	// The names of the namespaces are mounts in this directory, so they are private to the test and end with it.
	n.mount("/run/netns", "size=1m")
	n.addRouter(router)
	for _, host := range hosts() {
		n.addHost(host)
		n.ip(router, forHost(host, `link add {host} up type veth peer name eth0 netns {host}
			addr add 198.18.{n}.1/24 dev {host}
			addr add 2001:db8:{n}::1/64 dev {host}`))
		n.ip(host, forHost(host, `link set eth0 up
			addr add 198.18.{n}.2/24 dev eth0
			addr add 2001:db8:{n}::2/64 dev eth0
			route add default via 198.18.{n}.1
			route add ::/0 via 2001:db8:{n}::1`))
	}
	return n
}

func (n network) mount(dir, options string) {
	n.Check(os.MkdirAll(dir, 0o755))
	n.Check(syscall.Mount("tmpfs", dir, "tmpfs", 0, options))
	n.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })
}

func (n network) commandAt(host string, args ...string) *exec.Cmd {
	return n.Tool("ip", append([]string{"netns", "exec", host}, args...)...)
}

// at runs a program on a host, and returns its output.
func (n network) at(host string, args ...string) string {
	n.Helper()
	return n.MustExec(n.commandAt(host, args...)).Stdout
}

// ip runs each line of a script as a command of ip.
func (n network) ip(host, script string) {
	n.Helper()
	n.at(host, "ip", "-batch", n.WriteFile("ip.batch", []byte(script+"\n")))
}

func (n network) addHost(name string) {
	n.tool("ip", "netns", "add", name)
	for _, prefix := range []string{"net.ipv6.conf.all.", "net.ipv6.conf.default."} {
		n.at(name, "sysctl", prefix+"disable_ipv6=0", prefix+"accept_dad=0")
	}
	n.ip(name, "link set lo up")
}

func (n network) addRouter(name string) {
	n.addHost(name)
	n.at(name, "sysctl", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1")
}

// rule gives the router an nftables rule for IPv4.
func (n network) rule(kind, hook, rule string) {
	const script = "add table ip t; add chain ip t c { type %s hook %s priority 100; }; add rule ip t c %s"
	n.at(router, "nft", fmt.Sprintf(script, kind, hook, rule))
}

func (n network) forwardOnlyIPv4() { n.at(router, "sysctl", "net.ipv6.conf.all.forwarding=0") }

func (n network) removeIPv6(host string) {
	n.at(host, "ip", "-6", "addr", "flush", "dev", "eth0", "scope", "global")
}

// addDelays makes IPv4 round trips take 100 ms to the gateway, and 5 ms between the provider and the tenant.
func (n network) addDelays() {
	n.Start("delay", n.commandAt(router, "python3", n.testdata("networks/delay.py"), "delay", gatewayIPv4, "100", "5"))
	n.AwaitMatch(" delay:", func() string { return n.at(router, "ip", "link") })
	n.ip(router, "link set delay up\nroute add default dev delay table 100")
	for _, link := range append(hosts(), "all", "delay") {
		n.at(router, "sysctl", "net.ipv4.conf."+link+".rp_filter=0")
	}
	for _, host := range hosts() {
		n.ip(router, "rule add iif "+host+" lookup 100")
	}
}

// An access is the way in which a host reaches the IPv4 internet.
type access string

const (
	open      access = "open"
	nat       access = "nat"       // through a NAT that keeps the source port
	symmetric access = "symmetric" // through a NAT that picks the source port at random
	blocked   access = "blocked"   // through a NAT that drops UDP
)

// putBehind takes IPv6 from a host. Unless its access is open, the router HOST-nat takes over its public address, and
// lets in only replies.
func (n network) putBehind(host string, kind access) {
	n.removeIPv6(host)
	ports, udp := "", "accept"
	switch kind {
	case open:
		return
	case symmetric:
		ports = "fully-random"
	case blocked:
		udp = "drop"
	}
	box := host + "-nat"
	n.addRouter(box)
	n.ip(host, "link set eth0 netns "+box)
	n.ip(box, forHost(host, `link set eth0 up
		addr add 198.18.{n}.2/24 dev eth0
		route add default via 198.18.{n}.1
		link add lan up type bridge
		addr add 192.168.0.1/24 dev lan`))
	n.attach(host, box)
	n.at(box, "nft", fmt.Sprintf(`table inet home {
		chain out { type nat hook postrouting priority 100; meta nfproto ipv4 oifname eth0 masquerade %s; }
		chain in { type filter hook input priority 0; iifname eth0 meta l4proto { tcp, udp } drop; }
		chain through { type filter hook forward priority 0; iifname eth0 ct state new drop; meta l4proto udp %s; }
	}`, ports, udp))
}

// attach connects a host to the private network of a NAT router.
func (n network) attach(host, box string) {
	n.ip(box, forHost(host, "link add {host} master lan up type veth peer name eth0 netns {host}"))
	n.ip(host, forHost(host, `link set eth0 up
		addr add 192.168.0.{n}/24 dev eth0
		route add default via 192.168.0.1`))
}

// traffic returns the number of bytes that a host has sent and received.
func (n network) traffic(host string) float64 {
	const counters = "/sys/class/net/eth0/statistics/"
	var sent, received float64
	_, err := fmt.Sscan(n.at(host, "cat", counters+"tx_bytes", counters+"rx_bytes"), &sent, &received)
	n.Check(err)
	return sent + received
}

// gatewayShare returns the gateway's traffic during a function, as a share of the tenant's.
func (n network) gatewayShare(during func()) float64 {
	gatewayBefore, tenantBefore := n.traffic(gateway), n.traffic(tenant)
	during()
	share := (n.traffic(gateway) - gatewayBefore) / (n.traffic(tenant) - tenantBefore)
	n.Logf("the gateway carried %.2f %% of the bytes", 100*share)
	return share
}

// startMesh creates a mesh on the addresses that the gateway detects, and returns what `mesh init` has said. The other
// hosts join it at addr, and their first try must work on every network.
func (n network) startMesh(addr string) (said string) {
	created := n.MustExec(n.Command(gateway, "mesh", "init", "--simulated", "-o", "name"))
	n.Join = addr + "#" + strings.TrimSpace(created.Stdout)
	n.StartNode(gateway, "--gateway", "--keeper", "--listen-tcp", ":443")
	n.addProvider(provider)
	n.Run(tenant, "mesh", "join", n.Join)
	n.Run(gateway, "account", "deposit", n.Account(tenant), "10", "--external", tenant)
	return created.Stderr
}

func (n network) addProvider(name string) {
	n.StartProvider(name, "--device", "sim:t4")
	n.AwaitLog(name, "for sale")
}

// module compiles a module of testdata/networks, and returns its file's name.
func (n network) module(name string) string {
	n.tool("clang-22", "--target=wasm32-wasi", "-O1", "-o", name+".wasm", n.testdata("networks/"+name+".c"))
	return name + ".wasm"
}

func (n network) randomFile(name string, size int) string {
	data := make([]byte, size)
	rand.Read(data)
	return n.WriteFile(name, data)
}

package candidate_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"idlemesh/mesh/internal/candidate"
)

func TestParse(t *testing.T) {
	for list, want := range map[string]string{
		"192.0.2.1:2000 [2001:db8::1]:2000 10.0.0.1:2000":          "[192.0.2.1:2000 [2001:db8::1]:2000 10.0.0.1:2000]",
		"192.0.2.1:2000 [::ffff:192.0.2.1]:2000":                   "[192.0.2.1:2000]",
		"192.0.2.1:53 192.0.2.1 example.org:2000":                  "[]",
		"0.0.0.0:2000 255.255.255.255:2000 224.0.0.1:2000":         "[]",
		"169.254.0.1:2000 [fe80::1]:2000 [2001:db8::1%eth0]:2000":  "[]",
		strings.Repeat("x ", candidate.Max) + "192.0.2.1:2000":     "[]",
		"192.0.2.1:" + strings.Repeat("0", 100) + "2000 [::]:2000": "[]",
	} {
		if got := fmt.Sprint(candidate.Parse(strings.Fields(list))); got != want {
			t.Errorf("Parse(%s) = %s, want %s", list, got, want)
		}
	}
}

func TestPrivateAddressesStayOnTheirNetwork(t *testing.T) {
	const lan, v6, loopback = "192.168.1.2:2000", "[2001:db8::2]:2000", "127.0.0.1:2000"
	claims := []string{lan, v6, loopback}
	for name, tc := range map[string]struct {
		seen, other string
		tcp         bool
		want        string
	}{
		"two networks":       {"192.0.2.1:3000", "192.0.2.2:3000", false, "192.0.2.1:3000 [2001:db8::2]:2000"},
		"one NAT":            {"192.0.2.1:3000", "192.0.2.1:3001", false, "192.0.2.1:3000 " + lan + " " + v6},
		"the gateway's LAN":  {"192.168.1.2:2000", "192.168.1.3:2000", false, lan + " " + v6},
		"LAN and internet":   {"192.168.1.2:2000", "192.0.2.2:3000", false, v6},
		"TCP":                {"192.0.2.1:3000", "192.0.2.2:3000", true, v6},
		"loopback and LAN":   {"127.0.0.1:2000", "192.168.1.3:2000", false, lan + " " + v6},
		"both over loopback": {"127.0.0.1:2000", "127.0.0.1:2001", false, loopback + " " + lan + " " + v6},
	} {
		p := candidate.Peer{Seen: netip.MustParseAddrPort(tc.seen), UDP: !tc.tcp}
		other := candidate.Peer{Seen: netip.MustParseAddrPort(tc.other), UDP: true}
		if got := slices.Concat(p.Observed(other), p.Claimed(claims, other)); strings.Join(got, " ") != tc.want {
			t.Errorf("%s: got %v, want %s", name, got, tc.want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("192.0.2.1:2000 [::ffff:224.0.0.1]:2000 [fe80::1%x]:2000")
	f.Fuzz(func(t *testing.T, list string) {
		got := candidate.Parse(strings.Fields(list))
		if len(got) > candidate.Max || slices.ContainsFunc(got, func(a netip.AddrPort) bool {
			ip := a.Addr()
			return a.Port() < 1024 || ip.IsMulticast() || ip.IsLinkLocalUnicast() || ip.IsUnspecified() || ip.Is4In6()
		}) {
			t.Errorf("Parse = %v", got)
		}
	})
}

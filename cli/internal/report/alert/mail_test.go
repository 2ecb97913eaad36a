package alert

import (
	"encoding/base64"
	"net"
	"net/textproto"
	"strings"
	"testing"
)

// serveStrictly plays a mail server that refuses EHLO localhost and offers only AUTH LOGIN. It returns the credentials
// and the message that it received.
func serveStrictly(l net.Listener) (got []string) {
	conn, err := l.Accept()
	if err != nil {
		return nil
	}
	c := textproto.NewConn(conn)
	defer c.Close()
	c.PrintfLine("220 ready")
	for line, err := c.ReadLine(); err == nil && line != "QUIT"; line, err = c.ReadLine() {
		switch verb, arg, _ := strings.Cut(line, " "); {
		case (verb == "EHLO" || verb == "HELO") && !strings.Contains(arg, "."):
			c.PrintfLine("504 need a fully qualified host name")
		case verb == "EHLO":
			c.PrintfLine("250-hello\r\n250 AUTH LOGIN XOAUTH2")
		case line == "AUTH LOGIN":
			for _, prompt := range []string{"VXNlciBOYW1l", "UGFzc3dvcmQ="} {
				c.PrintfLine("334 %s", prompt)
				answer, _ := c.ReadLine()
				b, _ := base64.StdEncoding.DecodeString(answer)
				got = append(got, string(b))
			}
			c.PrintfLine("235 welcome")
		case verb == "AUTH" || len(got) == 0:
			c.PrintfLine("530 log in with AUTH LOGIN")
		case verb == "DATA":
			c.PrintfLine("354 go on")
			b, _ := c.ReadDotBytes()
			got = append(got, string(b))
			fallthrough
		default:
			c.PrintfLine("250 ok")
		}
	}
	return got
}

func TestMailThroughAStrictServer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	received := make(chan []string, 1)
	go func() { received <- serveStrictly(l) }()
	m := Mail{Server: l.Addr().String(), To: "ops@example.org", User: "ops", Password: "secret"}
	if err := m.send(t.Context(), Alert{Text: "the node is down"}); err != nil {
		t.Fatal(err)
	}
	if got := <-received; len(got) != 3 || got[0] != "ops" || got[1] != "secret" || !strings.Contains(got[2], "is down") {
		t.Errorf("the server received %q", got)
	}
}

func TestHelloName(t *testing.T) {
	for _, tc := range [][3]string{
		{"gpu1.example.org", "192.0.2.7", "gpu1.example.org"}, {"gpu1", "192.0.2.7", "[192.0.2.7]"},
		{"localhost.localdomain", "2001:db8::1", "[IPv6:2001:db8::1]"}, {"laptop.local", "192.0.2.7", "[192.0.2.7]"},
	} {
		if got := helloName(tc[0], &net.TCPAddr{IP: net.ParseIP(tc[1]), Port: 1}); got != tc[2] {
			t.Errorf("%s at %s says %s, want %s", tc[0], tc[1], got, tc[2])
		}
	}
}
